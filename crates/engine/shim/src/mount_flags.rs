//! Filesystem-independent options of mount(8), for tmpfs mounts and the volumes of the local
//! driver.

use nix::mount::MsFlags;

/// Option names, their mount(2) flags, and whether the option sets or clears the flag.
const FLAG_OPTIONS: &[(&str, MsFlags, bool)] = &[
    ("defaults", MsFlags::empty(), true),
    ("ro", MsFlags::MS_RDONLY, true),
    ("rw", MsFlags::MS_RDONLY, false),
    ("nosuid", MsFlags::MS_NOSUID, true),
    ("suid", MsFlags::MS_NOSUID, false),
    ("nodev", MsFlags::MS_NODEV, true),
    ("dev", MsFlags::MS_NODEV, false),
    ("noexec", MsFlags::MS_NOEXEC, true),
    ("exec", MsFlags::MS_NOEXEC, false),
    ("sync", MsFlags::MS_SYNCHRONOUS, true),
    ("async", MsFlags::MS_SYNCHRONOUS, false),
    ("dirsync", MsFlags::MS_DIRSYNC, true),
    ("mand", MsFlags::MS_MANDLOCK, true),
    ("nomand", MsFlags::MS_MANDLOCK, false),
    ("noatime", MsFlags::MS_NOATIME, true),
    ("atime", MsFlags::MS_NOATIME, false),
    ("nodiratime", MsFlags::MS_NODIRATIME, true),
    ("diratime", MsFlags::MS_NODIRATIME, false),
    ("relatime", MsFlags::MS_RELATIME, true),
    ("norelatime", MsFlags::MS_RELATIME, false),
    ("strictatime", MsFlags::MS_STRICTATIME, true),
    ("nostrictatime", MsFlags::MS_STRICTATIME, false),
    // Only relevant to tools that mount filesystems at boot.
    ("_netdev", MsFlags::empty(), true),
];

/// The `KEY=VALUE` options of a tmpfs.
const TMPFS_KEYS: [&str; 7] = ["size", "mode", "uid", "gid", "nr_inodes", "nr_blocks", "mpol"];

/// Applies `option` to `flags`. Returns `false` if the option is not a flag.
pub fn apply(option: &str, flags: &mut MsFlags) -> bool {
    let Some(&(_, flag, is_set)) = FLAG_OPTIONS.iter().find(|(name, ..)| *name == option) else {
        return false;
    };
    flags.set(flag, is_set);
    true
}

/// Returns the propagation type that `option` selects for a new mount, which has no submounts.
pub fn propagation(option: &str) -> Option<MsFlags> {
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
        None => apply(option, &mut MsFlags::empty()) || propagation(option).is_some(),
    }
}
