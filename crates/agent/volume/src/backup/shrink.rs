//! Snapshots that are much smaller than the last regular one, or whose dump is. They usually contain
//! a truncated dump or an empty volume, and must not cause the deletion of the complete backups.
//!
//! The mark is a tag in the repository, and the sizes of a dump are in the snapshot's description,
//! so both also apply in a new cluster.

use std::path::Path;

use rustic_core::repofile::SnapshotFile;
use serde::{Deserialize, Serialize};

use super::dump::output::{Measurement, Output};
use super::error::{Result, other};
use super::owner;
use crate::job::{DumpRun, ShrunkDump};

/// Prefix of the tag whose value is the size of the last regular snapshot or of its dump, in bytes.
const TAG: &str = "shrunk-from=";
/// Size below which a snapshot or dump is too small to serve as a reference, in bytes.
pub const MIN_REFERENCE_SIZE: u64 = 4096;

/// The description of a snapshot that contains a dump, as JSON.
#[derive(Serialize, Deserialize)]
struct Description {
    dump: Measurement,
    shrunk_dump: Option<ShrunkDump>,
}

impl Description {
    fn of(snapshot: &SnapshotFile) -> Option<Self> {
        serde_json::from_str(snapshot.description.as_ref()?).ok()
    }
}

/// The files of a new snapshot.
pub struct Candidate<'a> {
    pub dir: &'a Path,
    /// Total size of the files, in bytes.
    pub size: u64,
    pub dump: Option<DumpRun>,
    /// Whether the snapshot is regular whatever its size.
    pub accept_shrink: bool,
}

/// Records the sizes of the dump in `snapshot`, and marks it if it has shrunk. `earlier` must be
/// sorted by creation. `own` identifies the cluster.
pub fn assess(
    snapshot: &mut SnapshotFile,
    candidate: &Candidate<'_>,
    earlier: &[SnapshotFile],
    own: &str,
) -> Result<()> {
    // A new cluster compares with the backups of the lost one, until it has a regular one.
    let own_snapshots = owner::own_snapshots(earlier, own);
    let earlier = if own_snapshots.iter().any(is_regular) { &own_snapshots[..] } else { earlier };

    let mut regular = earlier.iter().rev().filter(|snapshot| is_regular(snapshot));
    let summary = regular.clone().next().and_then(|snapshot| snapshot.summary.as_ref());
    let last_size = summary.map(|summary| summary.total_bytes_processed);
    let mut shrunk_from = last_size.filter(|size| has_shrunk(*size, candidate.size));

    if let Some(run) = candidate.dump {
        // A backup of a stopped service has no dump, and does not replace the reference.
        let reference = regular.find_map(Description::of).map(|description| description.dump);
        let output = Output::scan(candidate.dir, run, reference)?;

        let mut description = Description { dump: output.measure(), shrunk_dump: None };
        if let Some((before, dump)) = output.find_shrunk().filter(|_| !candidate.accept_shrink) {
            shrunk_from = Some(before);
            description.shrunk_dump = Some(dump);
        }
        snapshot.description = Some(serde_json::to_string(&description).map_err(other)?);
    }

    if let Some(size) = shrunk_from.filter(|_| !candidate.accept_shrink) {
        snapshot.tags.add(format!("{TAG}{size}"));
    }
    Ok(())
}

/// Returns whether a size has fallen to less than half.
pub fn has_shrunk(before: u64, after: u64) -> bool {
    before >= MIN_REFERENCE_SIZE && after < before / 2
}

/// Returns the earlier size if `snapshot` is marked as shrunk.
pub fn shrunk_from(snapshot: &SnapshotFile) -> Option<u64> {
    snapshot.tags.iter().find_map(|tag| tag.strip_prefix(TAG)?.parse().ok())
}

/// Returns the dump because of which `snapshot` is marked as shrunk.
pub fn shrunk_dump(snapshot: &SnapshotFile) -> Option<ShrunkDump> {
    Description::of(snapshot)?.shrunk_dump
}

/// Returns whether `snapshot` is not marked as shrunk.
pub fn is_regular(snapshot: &SnapshotFile) -> bool {
    shrunk_from(snapshot).is_none()
}
