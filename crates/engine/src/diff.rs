//! Computes a container's filesystem changes relative to its image. The changes are read from the
//! overlayfs upper directory, in which a deleted file is a character device with device number 0 (a
//! whiteout).

pub mod layer;
mod upper;

use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use pathrs::Root;
use swarm_image::Tree;

use crate::plan::Plan;
use upper::UpperDir;

/// Kind of change to a file or directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// The content, the attributes or a directory entry changed.
    Modified = 0,
    Added = 1,
    Removed = 2,
}

/// A file or directory that differs from the image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Absolute path inside the container.
    pub path: PathBuf,
    pub kind: ChangeKind,
}

/// Paths that the engine creates in a container as mount points.
const ENGINE_PATHS: &[&str] =
    &["/dev", "/proc", "/sys", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/etc/mtab"];

/// Returns the changes sorted by path. Performs blocking I/O.
pub fn changes(plan: &Plan) -> io::Result<Vec<Change>> {
    let Some(upper) = UpperDir::open(plan)? else { return Ok(Vec::new()) };
    let layers: Vec<Root> =
        plan.layers.iter().rev().filter_map(|layer| Root::open(layer).ok()).collect();

    let mut changes = Vec::new();
    let mut dirs = vec![PathBuf::from("/")];
    while let Some(dir) = dirs.pop() {
        for entry in upper.entries(&dir)?.into_iter().flatten() {
            let entry = entry?;
            let path = dir.join(entry.file_name());
            let Ok(meta) = entry.metadata() else { continue };
            if is_mount_point(plan, &path) {
                continue;
            }

            let kind = if meta.file_type().is_char_device() && meta.rdev() == 0 {
                ChangeKind::Removed
            } else if layers.iter().any(|layer| layer.resolve_nofollow(&path).is_ok()) {
                ChangeKind::Modified
            } else {
                ChangeKind::Added
            };
            if meta.is_dir() {
                dirs.push(path.clone());
            }
            changes.push(Change { path, kind });
        }
    }

    if is_etc_changed_only_by_engine(plan, &upper, &changes) {
        changes.retain(|change| change.path != Path::new("/etc"));
    }
    changes.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(changes)
}

/// Returns whether `/etc` is in the upper directory only because the engine has created the mount
/// points of files such as `/etc/hosts` in it.
fn is_etc_changed_only_by_engine(plan: &Plan, upper: &UpperDir, changes: &[Change]) -> bool {
    let etc = Path::new("/etc");
    changes.iter().any(|change| change.path == etc && change.kind != ChangeKind::Removed)
        && !has_new_attributes(plan, upper, etc)
        && !changes.iter().any(|change| change.path != etc && change.path.starts_with(etc))
}

/// Returns whether the mode or owner of a directory differs from the image or, if the image lacks
/// the directory, from the defaults with which the engine creates it.
fn has_new_attributes(plan: &Plan, upper: &UpperDir, path: &Path) -> bool {
    let image = Tree::new(plan.layers.iter().rev().cloned().collect());
    let original = image.resolve(path, false).ok();
    let original = original.and_then(|walk| walk.target().map(|node| attributes(&node.meta)));
    let (mode, uid, gid) = original.unwrap_or((0o755, 0, 0));
    let (uid, gid) = plan.to_host_owner(uid, gid);

    upper.open_path(path).is_ok_and(|inode| attributes(inode.metadata()) != (mode, uid, gid))
}

/// Returns the permission bits, the UID and the GID.
fn attributes(meta: &std::fs::Metadata) -> (u32, u32, u32) {
    (meta.mode() & 0o7777, meta.uid(), meta.gid())
}

/// Returns whether the engine created `path` as a mount point.
fn is_mount_point(plan: &Plan, path: &Path) -> bool {
    ENGINE_PATHS.iter().any(|reserved| path == Path::new(reserved))
        || plan.mounts.iter().any(|mount| mount.target() == path)
}
