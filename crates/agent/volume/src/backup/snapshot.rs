//! Listing and selecting snapshots.

use rustic_core::FileType;
use rustic_core::repofile::SnapshotFile;

use super::error::{Result, other};
use super::repository::{self, Files, Handle};
use crate::job::{ErrorKind, JobError, Repository, Snapshot};

/// Prefix of the tag that records how consistency was ensured.
pub const CONSISTENCY_TAG: &str = "consistency=";

/// Lists the snapshots, oldest first. A repository that does not exist has none.
pub fn list(repository: &Repository) -> Result<Vec<Snapshot>> {
    let Some((files, handle)) = repository::open_if_exists(repository)? else {
        return Ok(Vec::new());
    };
    Ok(read_all(&files, &handle)?.iter().map(summarize).collect())
}

/// Reads all snapshots, oldest first.
pub fn read_all(files: &Files, handle: &Handle) -> Result<Vec<SnapshotFile>> {
    let mut snapshots = files.backend.convert("read the snapshots", handle.get_all_snapshots())?;
    snapshots.sort_by_key(|snapshot| (snapshot.time.timestamp(), snapshot.id));
    Ok(snapshots)
}

/// Reads the snapshot whose ID starts with `prefix`, or the latest one.
pub fn find(files: &Files, handle: &Handle, prefix: Option<&str>) -> Result<SnapshotFile> {
    let Some(prefix) = prefix else {
        let latest = read_all(files, handle)?.pop();
        return latest.ok_or_else(|| {
            JobError::new(ErrorKind::NotFound, "the repository contains no backups")
        });
    };

    let mut ids = files.backend.files(FileType::Snapshot)?;
    ids.retain(|(id, _)| id.to_hex().starts_with(prefix));
    match ids[..] {
        [] => Err(JobError::new(ErrorKind::NotFound, format!("backup {prefix:?} not found"))),
        [(id, _)] => {
            let snapshot = handle.get_file::<SnapshotFile>(&id.into());
            let snapshot = files.backend.convert("read the snapshot", snapshot)?;
            Ok(SnapshotFile { id: id.into(), ..snapshot })
        }
        _ => Err(other(format_args!("backup ID {prefix:?} is ambiguous"))),
    }
}

/// Converts a snapshot for the daemon.
pub fn summarize(snapshot: &SnapshotFile) -> Snapshot {
    let summary = snapshot.summary.as_ref();
    let consistency = snapshot.tags.iter().find_map(|tag| tag.strip_prefix(CONSISTENCY_TAG));
    Snapshot {
        id: snapshot.id.to_hex().as_str().to_owned(),
        created_at: snapshot.time.timestamp().as_nanosecond().try_into().unwrap_or_default(),
        size_bytes: summary.map_or(0, |summary| summary.total_bytes_processed),
        added_bytes: summary.map_or(0, |summary| summary.data_added_packed),
        hostname: snapshot.hostname.clone(),
        consistency: consistency.unwrap_or_default().to_owned(),
        shrunk_from_bytes: super::shrink::shrunk_from(snapshot),
        lock_error: None,
    }
}
