//! The files that a confined process needs to run the host's programs, or a single one.

use std::fs;
use std::io;
use std::path::Path;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::Program;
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
/// Locations of the dynamic loader and the C library on the supported distributions.
const C_RUNTIME: [&str; 6] = [
    "/lib64/ld-linux-x86-64.so.2",
    "/lib/ld-linux-aarch64.so.1",
    "/lib/x86_64-linux-gnu/libc.so.6",
    "/lib/aarch64-linux-gnu/libc.so.6",
    "/lib64/libc.so.6",
    "/usr/lib/libc.so.6",
];

/// Adds the system's programs to the new root, read-only.
pub fn mount_all() -> io::Result<()> {
    for path in SYSTEM_PATHS.map(Path::new) {
        if let Ok(target) = fs::read_link(path) {
            std::os::unix::fs::symlink(target, staged(path)?)?;
        } else if path.exists() {
            bind(path, path, MsFlags::MS_NODEV)?;
        }
    }

    for device in DEVICES.map(Path::new) {
        bind(device, device, MsFlags::MS_NOEXEC)?;
    }
    Ok(())
}

/// Gives `program` its hostname. Fails if it could send signals to the processes of the host.
pub fn isolate(program: &Program) -> io::Result<()> {
    if std::process::id() != 1 {
        return Err(io::Error::other("the process does not have a separate PID namespace"));
    }
    unshare(CloneFlags::CLONE_NEWUTS)?;
    Ok(nix::unistd::sethostname(&program.hostname)?)
}

/// Adds `program` and its temporary directory to the new root.
pub fn mount_one(program: &Program) -> io::Result<()> {
    bind(&program.host_path, Path::new(program.path), MsFlags::MS_NODEV)?;
    for path in C_RUNTIME.map(Path::new).into_iter().filter(|path| path.exists()) {
        bind(path, path, MsFlags::MS_NODEV)?;
    }

    let temp_dir = staged(Path::new("/tmp"))?;
    fs::create_dir_all(&temp_dir)?;
    let flags = MsFlags::MS_NODEV | MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC | crate::NO_SYMLINKS;
    Ok(mount(Some("tmpfs"), &temp_dir, Some("tmpfs"), flags, Some("size=25%"))?)
}

/// Mounts the host's file or directory `path` read-only at `new_path` in the new root.
fn bind(path: &Path, new_path: &Path, flags: MsFlags) -> io::Result<()> {
    let target = staged(new_path)?;
    if path.is_dir() {
        fs::create_dir_all(&target)?;
    } else {
        fs::write(&target, "")?;
    }

    // The kernel ignores other flags when it creates a bind mount, so they need a remount.
    // https://github.com/torvalds/linux/blob/v6.12/fs/namespace.c
    mount(Some(path), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    let remount = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY | MsFlags::MS_NOSUID;
    set_mount_flags(&target, remount | flags)
}
