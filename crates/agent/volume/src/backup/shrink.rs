//! Snapshots that are much smaller than the last regular one. They usually contain a truncated dump
//! or an empty volume, and must not cause the deletion of the complete backups.
//!
//! The mark is a tag in the repository, so it also applies in a new cluster.

use rustic_core::repofile::SnapshotFile;

/// Prefix of the tag whose value is the size of the last regular snapshot, in bytes.
const TAG: &str = "shrunk-from=";
/// Size below which a snapshot is too small to serve as a reference, in bytes.
const MIN_REFERENCE_SIZE: u64 = 4096;

/// Returns the size of the last regular snapshot if `snapshot` is marked as shrunk.
pub fn shrunk_from(snapshot: &SnapshotFile) -> Option<u64> {
    snapshot.tags.iter().find_map(|tag| tag.strip_prefix(TAG)?.parse().ok())
}

/// Returns the tag for a new snapshot of `size` bytes if that is less than half the size of the
/// last regular one. `earlier` must be sorted by time.
pub fn tag_for(size: u64, earlier: &[SnapshotFile]) -> Option<String> {
    let regular = earlier.iter().rfind(|snapshot| shrunk_from(snapshot).is_none())?;
    let reference = regular.summary.as_ref()?.total_bytes_processed;

    let has_shrunk = reference >= MIN_REFERENCE_SIZE && size < reference / 2;
    has_shrunk.then(|| format!("{TAG}{reference}"))
}
