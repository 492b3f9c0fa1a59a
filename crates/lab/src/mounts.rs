//! Helpers for listing and removing mounts under a directory.

use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{NSFS_MAGIC, statfs};

use crate::error::LabError;

/// Returns the mount points at or below the canonical path `dir` in the current mount namespace, in
/// mount order.
pub(crate) fn list_under(dir: &Path) -> Result<Vec<PathBuf>, LabError> {
    let table = swarm_disk::mounts::list().map_err(LabError::system("read mount table"))?;
    Ok(table.into_iter().map(|mount| mount.path).filter(|point| point.starts_with(dir)).collect())
}

/// Unmounts all mounts at or below `dir` in reverse order. Returns an error message for each
/// failure.
pub(crate) fn unmount_under(dir: &Path) -> Result<Vec<String>, LabError> {
    let mut failures = Vec::new();
    for point in list_under(dir)?.iter().rev() {
        if let Err(errno) = umount2(point, MntFlags::MNT_DETACH) {
            failures.push(format!("failed to unmount {}: {errno}", point.display()));
        }
    }
    Ok(failures)
}

/// Bind-mounts `dir` onto itself with private propagation, which the kernel requires for pinning
/// mount namespaces.
pub(crate) fn make_private(dir: &Path) -> Result<(), LabError> {
    if list_under(dir)?.iter().any(|point| point == dir) {
        return Ok(());
    }

    let none: Option<&str> = None;
    mount(Some(dir), dir, none, MsFlags::MS_BIND, none)
        .and_then(|()| mount(none, dir, none, MsFlags::MS_PRIVATE, none))
        .map_err(LabError::with_path("mount", dir))
}

/// Returns whether `file` is a mounted namespace rather than an empty mount point.
pub(crate) fn is_pinned_namespace(file: &Path) -> bool {
    statfs(file).is_ok_and(|stat| stat.filesystem_type() == NSFS_MAGIC)
}
