//! Backups that are less than half the size of the last regular one. They usually contain an empty
//! volume, and must not cause the deletion of the complete backups.

use super::owner;
use super::snapshot::{StoredSnapshot, Tag};

/// Size below which a backup is too small to serve as a reference, in bytes.
const MIN_REFERENCE_SIZE: u64 = 4096;

/// Returns the tag for a new backup of `size` bytes if it has shrunk. `earlier` must be sorted by
/// creation. `own` identifies the cluster.
pub fn tag_for_new(size: u64, earlier: &[StoredSnapshot], own: &str) -> Option<String> {
    // A new cluster compares with the backups of the lost one, until it has a regular one.
    let own_backups = owner::own_snapshots(earlier, own);
    let earlier = if own_backups.iter().any(is_regular) { &own_backups[..] } else { earlier };

    // The backup of a stack is never marked, and has no dump.
    let reference = earlier.iter().rfind(|backup| is_regular(backup) && !backup.is_of_stack())?;
    let before = reference.summary.total_bytes_processed;
    (before >= MIN_REFERENCE_SIZE && size < before / 2).then(|| Tag::ShrunkFrom.with(before))
}

/// Returns whether `backup` is not marked as shrunk.
pub fn is_regular(backup: &StoredSnapshot) -> bool {
    backup.tag(Tag::ShrunkFrom).is_none()
}
