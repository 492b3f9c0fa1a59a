//! Validation of the progress that a node reports for an operation.

use std::time::Duration;

use swarm_api::object::Stored;
use swarm_api::sanitize::{MAX_MESSAGE_LEN, escape_single_line, truncate_middle};
use swarm_api::time::{from_nanos, nanos, to_nanos};
use swarm_api::{
    Backup, OperationReport, Volume, VolumeOperationKind, VolumePhase, VolumeProgress, VolumeStage,
    name,
};

use super::inventory::MAX_SIZE_BYTES;

/// Minimum time between a write to a volume and a progress update within the same stage.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_millis(750);
/// Length of a backup ID, in hexadecimal digits.
const BACKUP_ID_LEN: usize = 64;

/// Returns the progress to store, or `None` if the report is stale, too frequent or not the caller's to make.
pub(super) fn accept(
    volume: &Volume,
    node_id: &str,
    report: &OperationReport,
    now: i64,
) -> Option<VolumeProgress> {
    let operation = volume.operation.as_ref().filter(|op| op.id == report.operation_id)?;
    let (reported, stored) = (report.progress.as_ref()?, operation.stage());
    let stage = reported.stage();
    if operation.node_id != node_id {
        let is_source = operation.kind() == VolumeOperationKind::Move && volume.node_id == node_id;
        // Once the destination has all the data, the source is no longer needed.
        let fails = is_source && stage == VolumeStage::Failed && stored < VolumeStage::Finished;
        let progress = operation.progress.clone().unwrap_or_default();
        let error = sanitize_error(&reported.error);
        return fails.then(|| VolumeProgress { stage: stage.into(), error, ..progress });
    }
    // A copy cannot be complete while tasks may still write to the volume.
    let is_premature = stage == VolumeStage::Finished
        && operation.kind().creates_generation()
        && operation.phase() != VolumePhase::Finalizing;
    let is_update = stage == stored && stored < VolumeStage::Finished && is_due(volume, now);
    ((stage > stored && !is_premature) || is_update).then(|| sanitize(reported, now))
}

fn is_due(volume: &Volume, now: i64) -> bool {
    let updated_at = volume.meta().and_then(|meta| meta.updated_at.as_ref()).map_or(0, to_nanos);
    !(0..nanos(PROGRESS_INTERVAL)).contains(&now.saturating_sub(updated_at))
}

fn sanitize(progress: &VolumeProgress, now: i64) -> VolumeProgress {
    VolumeProgress {
        stage: progress.stage().into(),
        done_bytes: progress.done_bytes.min(MAX_SIZE_BYTES),
        total_bytes: progress.total_bytes.min(MAX_SIZE_BYTES),
        error: sanitize_error(&progress.error),
        backup: progress.backup.as_ref().and_then(|backup| sanitize_backup(backup, now)),
    }
}

/// Truncates and escapes an error message from a node.
fn sanitize_error(error: &str) -> String {
    let mut error = error.to_owned();
    // Escaping multiplies the length, so it is limited before and after.
    truncate_middle(&mut error, MAX_MESSAGE_LEN);
    let mut error = escape_single_line(&error).into_owned();
    truncate_middle(&mut error, MAX_MESSAGE_LEN);
    error
}

/// Limits the fields of a backup that a node reported. Returns `None` if its ID is invalid.
fn sanitize_backup(backup: &Backup, latest: i64) -> Option<Backup> {
    let is_valid = (1..=BACKUP_ID_LEN).contains(&backup.id.len())
        && backup.id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let hostname = Some(&backup.hostname).filter(|name| name::validate_node_hostname(name).is_ok());
    is_valid.then(|| Backup {
        id: backup.id.clone(),
        created_at: backup.created_at.map(|time| from_nanos(to_nanos(&time).min(latest).max(0))),
        size_bytes: backup.size_bytes.min(MAX_SIZE_BYTES),
        added_bytes: backup.added_bytes.min(MAX_SIZE_BYTES),
        consistency: backup.consistency().into(),
        hostname: hostname.cloned().unwrap_or_default(),
    })
}
