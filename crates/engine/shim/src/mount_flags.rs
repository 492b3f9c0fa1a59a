//! Filesystem-independent options of mount(8), for tmpfs mounts and the volumes of the local
//! driver.

use nix::mount::MsFlags;

/// The effect of an option on the mount(2) flags.
#[derive(Clone, Copy)]
enum Effect {
    Set(MsFlags),
    Clear(MsFlags),
    Ignore,
}

/// Option names and their effects.
const FLAG_OPTIONS: &[(&str, Effect)] = &[
    ("defaults", Effect::Ignore),
    ("ro", Effect::Set(MsFlags::MS_RDONLY)),
    ("rw", Effect::Clear(MsFlags::MS_RDONLY)),
    ("nosuid", Effect::Set(MsFlags::MS_NOSUID)),
    ("suid", Effect::Clear(MsFlags::MS_NOSUID)),
    ("nodev", Effect::Set(MsFlags::MS_NODEV)),
    ("dev", Effect::Clear(MsFlags::MS_NODEV)),
    ("noexec", Effect::Set(MsFlags::MS_NOEXEC)),
    ("exec", Effect::Clear(MsFlags::MS_NOEXEC)),
    ("sync", Effect::Set(MsFlags::MS_SYNCHRONOUS)),
    ("async", Effect::Clear(MsFlags::MS_SYNCHRONOUS)),
    ("dirsync", Effect::Set(MsFlags::MS_DIRSYNC)),
    ("mand", Effect::Set(MsFlags::MS_MANDLOCK)),
    ("nomand", Effect::Clear(MsFlags::MS_MANDLOCK)),
    ("noatime", Effect::Set(MsFlags::MS_NOATIME)),
    ("atime", Effect::Clear(MsFlags::MS_NOATIME)),
    ("nodiratime", Effect::Set(MsFlags::MS_NODIRATIME)),
    ("diratime", Effect::Clear(MsFlags::MS_NODIRATIME)),
    ("relatime", Effect::Set(MsFlags::MS_RELATIME)),
    ("norelatime", Effect::Clear(MsFlags::MS_RELATIME)),
    ("strictatime", Effect::Set(MsFlags::MS_STRICTATIME)),
    ("nostrictatime", Effect::Clear(MsFlags::MS_STRICTATIME)),
    // Only relevant to tools that mount filesystems at boot.
    ("_netdev", Effect::Ignore),
];

/// The `KEY=VALUE` options of a tmpfs.
const TMPFS_KEYS: [&str; 7] = ["size", "mode", "uid", "gid", "nr_inodes", "nr_blocks", "mpol"];

/// Applies `option` to `flags`. Returns `false` if the option is not a flag.
pub fn apply(option: &str, flags: &mut MsFlags) -> bool {
    let Some(&(_, effect)) = FLAG_OPTIONS.iter().find(|(name, _)| *name == option) else {
        return false;
    };
    match effect {
        Effect::Set(flag) => flags.insert(flag),
        Effect::Clear(flag) => flags.remove(flag),
        Effect::Ignore => {}
    }
    true
}

/// Returns the propagation type that `option` selects for a new mount, which has no submounts.
pub fn propagation(option: &str) -> Option<MsFlags> {
    // Without submounts, a recursive option such as `rprivate` equals the plain one.
    match option.strip_prefix('r').unwrap_or(option) {
        "private" => Some(MsFlags::MS_PRIVATE),
        "shared" => Some(MsFlags::MS_SHARED),
        "slave" => Some(MsFlags::MS_SLAVE),
        "unbindable" => Some(MsFlags::MS_UNBINDABLE),
        _ => None,
    }
}

/// Returns whether a tmpfs accepts `option`. The kernel validates the value.
pub fn is_tmpfs_option(option: &str) -> bool {
    match option.split_once('=') {
        Some((key, _)) => TMPFS_KEYS.contains(&key),
        None => {
            FLAG_OPTIONS.iter().any(|(name, _)| *name == option) || propagation(option).is_some()
        }
    }
}
