//! Listing and selecting snapshots.

use std::collections::BTreeMap;

use rustic_core::FileType;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::SnapshotFile;

use super::error::{Result, corrupt, other};
use super::repository::{self, Files, Handle};
use super::{damage, order, owner, shrink};
use crate::job::{ErrorKind, JobError, Repository, Snapshot};

/// Prefix of the tag that records how consistency was ensured.
pub const CONSISTENCY_TAG: &str = "consistency=";

/// Lists the snapshots, oldest first. A repository that does not exist has none.
pub fn list(repository: &Repository) -> Result<Vec<Snapshot>> {
    let Some((files, handle)) = repository::open_if_exists(repository)? else {
        return Ok(Vec::new());
    };
    match read_all(&files, &handle) {
        Ok(snapshots) => {
            Ok(snapshots.iter().map(|snapshot| summarize(snapshot, &repository.owner)).collect())
        }
        Err(error) if error.kind == ErrorKind::Corrupt => {
            Err(name_damaged(&files).unwrap_or(error))
        }
        Err(error) => Err(error),
    }
}

/// Returns an error that names a damaged snapshot file. A list without it could make a restore use
/// older data than the user expects.
fn name_damaged(files: &Files) -> Option<JobError> {
    let id = damage::find_files(files, FileType::Snapshot).ok()?.pop()?;
    Some(corrupt(format_args!(
        "snapshots/{} is damaged: create a backup, or move that file out of the repository",
        id.to_hex().as_str()
    )))
}

/// Returns whether a command has written a dump for the snapshot.
pub fn is_dump(snapshot: &SnapshotFile) -> bool {
    snapshot.tags.contains(&format!("{CONSISTENCY_TAG}dump"))
}

/// Reads all snapshots, oldest first.
pub fn read_all(files: &Files, handle: &Handle) -> Result<Vec<SnapshotFile>> {
    let mut snapshots = files.backend.convert("read the snapshots", handle.get_all_snapshots())?;
    order::sort(&mut snapshots);
    Ok(snapshots)
}

/// Reads the snapshot whose ID starts with `prefix`, or the latest one for the cluster `own`.
pub fn find(
    files: &Files,
    handle: &Handle,
    prefix: Option<&str>,
    own: &str,
) -> Result<SnapshotFile> {
    let Some(prefix) = prefix else { return latest(read_all(files, handle)?, own) };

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

/// Returns the cluster's own latest snapshot. If it has none, the others must be of one cluster.
fn latest(mut snapshots: Vec<SnapshotFile>, own: &str) -> Result<SnapshotFile> {
    if let Some(snapshot) = owner::own_snapshots(&snapshots, own).pop() {
        return Ok(snapshot);
    }

    let mut latest_by_owner = BTreeMap::new();
    for snapshot in &snapshots {
        let SnapshotFile { id, hostname, time, .. } = snapshot;
        let text = format!("{id} of {:.0} on {hostname:?}", time.timestamp());
        if let Some(owner) = owner::other(snapshot, own) {
            latest_by_owner.insert(owner, text);
        }
    }
    if latest_by_owner.len() > 1 {
        let choices: Vec<String> = latest_by_owner.into_values().collect();
        return Err(other(format_args!(
            "the backups are from several other clusters, so one must be selected by its ID; the \
             latest are {}",
            choices.join(", ")
        )));
    }

    let latest = snapshots.pop();
    latest.ok_or_else(|| JobError::new(ErrorKind::NotFound, "the repository contains no backups"))
}

/// Fails if `latest` is older than the last backup that the cluster knows of, as after the target was
/// reverted to an earlier state.
pub fn check_not_reverted(repository: &Repository, latest: Option<&SnapshotFile>) -> Result<()> {
    let Some(nanos) = repository.last_backup_at else { return Ok(()) };
    let expected = Timestamp::from_nanosecond(nanos.into()).map_err(other)?;
    if latest.is_some_and(|latest| latest.time.timestamp() >= expected) {
        return Ok(());
    }

    let message = format!("the backup of {expected:.0} is missing: check the target's storage");
    Err(JobError::new(ErrorKind::NotFound, message))
}

/// Converts a snapshot for the daemon of the cluster `own`.
pub fn summarize(snapshot: &SnapshotFile, own: &str) -> Snapshot {
    let summary = snapshot.summary.as_ref();
    let consistency = snapshot.tags.iter().find_map(|tag| tag.strip_prefix(CONSISTENCY_TAG));
    Snapshot {
        id: snapshot.id.to_hex().as_str().to_owned(),
        created_at: snapshot.time.timestamp().as_nanosecond().try_into().unwrap_or_default(),
        size_bytes: summary.map_or(0, |summary| summary.total_bytes_processed),
        added_bytes: summary.map_or(0, |summary| summary.data_added_packed),
        hostname: snapshot.hostname.clone(),
        consistency: consistency.unwrap_or_default().to_owned(),
        other_owner: owner::other(snapshot, own).map(str::to_owned),
        shrunk_from_bytes: shrink::shrunk_from(snapshot),
        shrunk_dump: shrink::shrunk_dump(snapshot),
    }
}
