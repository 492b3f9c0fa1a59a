//! Detached mounts of kernel pseudo-filesystems, scoped to the calling thread's network namespace. A mount has no path
//! and is released when its file descriptor is closed.

use std::io;
use std::os::fd::OwnedFd;

use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsmount, fsopen};

/// Mounts sysfs to access the current namespace's links. An existing mount only exposes the namespace in which it was created.
pub(crate) fn sysfs() -> io::Result<OwnedFd> {
    mount("sysfs")
}

/// Mounts procfs to access the current namespace's sysctls. On a shared mount, the kernel searches the entries of all
/// namespaces linearly, which takes 1 ms per lookup with 600 containers.
pub(crate) fn procfs() -> io::Result<OwnedFd> {
    mount("proc")
}

fn mount(fs_type: &str) -> io::Result<OwnedFd> {
    let context = fsopen(fs_type, FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_create(&context)?;
    Ok(fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?)
}
