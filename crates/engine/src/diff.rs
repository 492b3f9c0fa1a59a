//! Finds what a container has changed of its image's files. The kernel keeps that in the writable folder of the container's
//! overlay: a file that was removed is a character device with number 0 there.

pub mod entries;
pub mod layer;
mod upper;

use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use pathrs::Root;

use crate::plan::Plan;
use upper::UpperDir;

/// What has happened to a file or folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// Its content, its attributes, or something in the folder.
    Modified = 0,
    Added = 1,
    Removed = 2,
}

/// A file or folder that is not as in the image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// From the container's root.
    pub path: PathBuf,
    pub kind: ChangeKind,
}

/// What the engine makes itself in a container, so that something can be mounted there.
const ENGINE_PATHS: &[&str] =
    &["/dev", "/proc", "/sys", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/etc/mtab"];

/// Lists the changes by path. Blocks on the disk.
pub fn changes(plan: &Plan) -> io::Result<Vec<Change>> {
    let Some(upper) = UpperDir::open(plan)? else { return Ok(Vec::new()) };
    let layers: Vec<Root> =
        plan.layers.iter().rev().filter_map(|layer| Root::open(layer).ok()).collect();
    let (mut all_changes, mut dirs) = (Vec::new(), vec![PathBuf::from("/")]);
    while let Some(dir) = dirs.pop() {
        for entry in upper.entries(&dir)?.into_iter().flatten() {
            let (entry, mut kind) = (entry?, ChangeKind::Added);
            let path = dir.join(entry.file_name());
            let Ok(meta) = entry.metadata() else { continue };
            if is_mount_point(plan, &path) {
                continue;
            }
            if meta.file_type().is_char_device() && meta.rdev() == 0 {
                kind = ChangeKind::Removed;
            } else if layers.iter().any(|layer| layer.resolve_nofollow(&path).is_ok()) {
                kind = ChangeKind::Modified;
            }
            if meta.is_dir() {
                dirs.push(path.clone());
            }
            all_changes.push(Change { path, kind });
        }
    }
    let is_unchanged_etc = |change: &Change| {
        change.path == Path::new("/etc")
            && change.kind != ChangeKind::Removed
            && !all_changes
                .iter()
                .any(|other| other.path != change.path && other.path.starts_with("/etc"))
    };
    let mut filtered: Vec<Change> =
        all_changes.iter().filter(|change| !is_unchanged_etc(change)).cloned().collect();
    filtered.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(filtered)
}

/// Whether the engine has made it, as a place for a mount.
fn is_mount_point(plan: &Plan, path: &Path) -> bool {
    ENGINE_PATHS.iter().any(|reserved| path == Path::new(reserved))
        || plan.mounts.iter().any(|mount| mount.target() == path)
}
