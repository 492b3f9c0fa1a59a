//! Validation of the progress that a node reports for an operation.

use std::time::Duration;

use swarm_api::object::Stored;
use swarm_api::time::{nanos, to_nanos};
use swarm_api::{Volume, VolumeOperationKind, VolumePhase, VolumeProgress, VolumeStage};
use swarm_rpc::OperationReport;

use crate::volume::reported::{MAX_SIZE_BYTES, sanitize_backup, sanitize_error};

/// Minimum time between a write to a volume and a progress update within the same stage.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_millis(750);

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
