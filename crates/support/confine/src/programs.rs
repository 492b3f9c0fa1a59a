//! The files that a confined process needs to run the host's programs.

use std::fs;
use std::io;
use std::path::Path;

use nix::mount::{MsFlags, mount};

use crate::mounts::{set_mount_flags, staged};

/// Programs, libraries and their system-wide settings. None of them holds private data.
const SYSTEM_PATHS: [&str; 7] = [
    "/usr",
    "/bin",
    "/lib",
    "/lib64",
    "/etc/alternatives",
    "/etc/crypto-policies",
    "/etc/ld.so.cache",
];
const DEVICES: [&str; 2] = ["/dev/null", "/dev/urandom"];

/// Adds the system's programs to the new root, read-only.
pub fn mount_all() -> io::Result<()> {
    for path in SYSTEM_PATHS.map(Path::new) {
        if let Ok(target) = fs::read_link(path) {
            std::os::unix::fs::symlink(target, staged(path)?)?;
        } else if path.exists() {
            bind(path, MsFlags::MS_NODEV)?;
        }
    }

    for device in DEVICES.map(Path::new) {
        bind(device, MsFlags::MS_NOEXEC)?;
    }
    Ok(())
}

/// Mounts the host's file or directory `path` read-only at the same path in the new root.
fn bind(path: &Path, flags: MsFlags) -> io::Result<()> {
    let target = staged(path)?;
    if path.is_dir() {
        fs::create_dir_all(&target)?;
    } else {
        fs::write(&target, "")?;
    }

    // The kernel ignores other flags when it creates a bind mount, so they need a remount.
    mount(Some(path), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    let remount = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY | MsFlags::MS_NOSUID;
    set_mount_flags(&target, remount | flags)
}
