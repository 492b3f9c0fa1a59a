//! Validation of the progress that a node reports for an operation.
//!
//! The node moves an operation through the *stages* `Working`, `AwaitingStop`, `Finished` and
//! `Failed`, which are ordered like this and never go back. The *phase* of an operation is
//! separate: only the managers change it.

use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{Node, Volume, VolumeOperationKind, VolumePhase, VolumeProgress, VolumeStage};
use swarm_rpc::OperationReport;

use crate::volume::reported::{MAX_SIZE_BYTES, sanitize_backup, sanitize_error};

/// Minimum time between a write to a volume and a progress update within the same stage.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_millis(750);

/// Returns the progress to store, or `None` if the report is stale, too frequent or not the
/// caller's to make.
pub(super) fn accept(
    volume: &Volume,
    node_id: &Id<Node>,
    report: &OperationReport,
    now: UnixTime,
) -> Option<VolumeProgress> {
    let operation = volume.active_operations().find(|op| op.id == report.operation_id)?;
    let reported = report.progress.as_ref()?;
    let reported_stage = reported.stage();
    let stored_stage = operation.stage();
    let is_unfinished = stored_stage < VolumeStage::Finished;

    // Apart from the node that executes the operation, only the source of a move may report, and
    // only a failure. Once the destination has all the data, the source is no longer needed.
    if operation.node_id() != node_id {
        let is_source =
            operation.kind() == VolumeOperationKind::Move && volume.node_id() == Some(node_id);
        if is_source && reported_stage == VolumeStage::Failed && is_unfinished {
            return Some(VolumeProgress {
                stage: reported_stage.into(),
                error: sanitize_error(&reported.error),
                ..operation.progress.clone().unwrap_or_default()
            });
        }
        return None;
    }

    // A move or restore cannot finish before the managers have entered the final phase, because
    // tasks may still write to the volume until then.
    let is_premature = reported_stage == VolumeStage::Finished
        && operation.kind().creates_generation()
        && operation.phase() != VolumePhase::Finalizing;
    let enters_new_stage = reported_stage > stored_stage && !is_premature;
    let updates_current_stage =
        reported_stage == stored_stage && is_unfinished && is_update_due(volume, now);

    if enters_new_stage || updates_current_stage { Some(sanitize(reported, now)) } else { None }
}

/// Returns the volume with the amended result of its last successful backup, or `None` if the report
/// is not about that backup or changes nothing.
///
/// If a backup stops the tasks, its node applies the retention policy after the operation has ended.
/// That reads the backup, and can show that it is damaged.
pub(super) fn amend_backup(
    volume: &Volume,
    node_id: &Id<Node>,
    report: &OperationReport,
) -> Option<Volume> {
    let position = volume.history.iter().rposition(|operation| {
        operation.kind() == VolumeOperationKind::Backup
            && operation.phase() == VolumePhase::Succeeded
    })?;
    let ended = &volume.history[position];
    let reported = report.progress.as_ref()?;
    if ended.id != report.operation_id || ended.node_id() != node_id || reported.error.is_empty() {
        return None;
    }

    let error = sanitize_error(&reported.error);
    let mut amended = volume.clone();
    let operation = &mut amended.history[position];
    match reported.stage() {
        VolumeStage::Working | VolumeStage::AwaitingStop => return None,
        VolumeStage::Finished => operation.progress.get_or_insert_default().error = error,
        // The schedule retries a failed backup.
        VolumeStage::Failed => {
            operation.set_phase(VolumePhase::Failed);
            operation.error.clone_from(&error);
            amended.backup.get_or_insert_default().error = error;
        }
    }
    (amended != *volume).then_some(amended)
}

/// Returns whether the last write to the volume is at least `PROGRESS_INTERVAL` old. A write that
/// lies in the future, because the clock was set back, does not delay the update either.
fn is_update_due(volume: &Volume, now: UnixTime) -> bool {
    let updated_at = volume
        .meta()
        .and_then(|meta| meta.updated_at.as_ref())
        .map_or(UnixTime::EPOCH, UnixTime::from);
    now < updated_at || now.saturating_duration_since(updated_at) >= PROGRESS_INTERVAL
}

fn sanitize(progress: &VolumeProgress, now: UnixTime) -> VolumeProgress {
    VolumeProgress {
        stage: progress.stage().into(),
        done_bytes: progress.done_bytes.min(MAX_SIZE_BYTES),
        total_bytes: progress.total_bytes.min(MAX_SIZE_BYTES),
        error: sanitize_error(&progress.error),
        backup: progress.backup.as_ref().and_then(|backup| sanitize_backup(backup, now)),
    }
}
