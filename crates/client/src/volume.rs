//! State of volume operations, as shown by the CLI, the web UI and events. Performs no I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_api::object::Stored;
use swarm_api::{Volume, VolumeOperation, VolumeOperationKind, VolumePhase};

/// Timeout for a request during which a node reads a backup repository.
pub const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(180);

/// Returns the lower-case name of a phase.
pub fn phase_name(phase: VolumePhase) -> &'static str {
    match phase {
        VolumePhase::Preparing => "preparing",
        VolumePhase::Finalizing => "finalizing",
        VolumePhase::Succeeded => "succeeded",
        VolumePhase::Failed => "failed",
        VolumePhase::Canceled => "canceled",
    }
}

/// Returns the activity of an operation in progress, such as `moving`.
pub fn activity(operation: &VolumeOperation) -> &'static str {
    match operation.kind() {
        VolumeOperationKind::Move => "moving",
        VolumeOperationKind::Backup => "backing up",
        VolumeOperationKind::Restore => "restoring",
        VolumeOperationKind::Verify => "verifying",
        VolumeOperationKind::Standby => "updating standby",
        VolumeOperationKind::Failover => "failing over",
        VolumeOperationKind::Snapshot if !operation.backup_id.is_empty() => "downloading a backup",
        VolumeOperationKind::Snapshot => "taking a snapshot",
    }
}

/// Returns the progress from 0 to 100, or `None` if the node has not reported the total size.
pub fn percent_done(operation: &VolumeOperation) -> Option<u8> {
    let progress = operation.progress.as_ref()?;
    let done = u128::from(progress.done_bytes.min(progress.total_bytes));
    let percent = (done * 100).checked_div(progress.total_bytes.into())?;
    u8::try_from(percent).ok()
}

/// Returns the cause of the last retry of an operation in progress, or an empty string.
pub fn retry_reason(operation: &VolumeOperation) -> &str {
    operation.progress.as_ref().map_or("", |progress| &progress.error)
}

/// Returns the label for the finalizing phase. A backup spends its whole duration in that phase if
/// it stops the tasks.
pub fn finalizing_label(operation: &VolumeOperation) -> &'static str {
    if operation.kind() == VolumeOperationKind::Backup { "tasks stopped" } else { "finalizing" }
}

/// Describes an operation in progress, such as `moving (42%)` or `moving (finalizing)`.
pub fn describe_progress(operation: &VolumeOperation) -> String {
    let activity = activity(operation);
    match (operation.phase(), percent_done(operation)) {
        (VolumePhase::Finalizing, _) => format!("{activity} ({})", finalizing_label(operation)),
        _ if !operation.awaited_slot.is_empty() => {
            format!("{activity} (waiting for {} to run)", operation.awaited_slot)
        }
        (_, Some(percent)) => format!("{activity} ({percent}%)"),
        (_, None) => activity.to_owned(),
    }
}

/// Describes an operation that has ended, such as
/// `move of volume db failed: not enough disk space`.
pub fn describe_result(volume: &str, operation: &VolumeOperation) -> String {
    let result = match operation.phase() {
        VolumePhase::Canceled => "was canceled",
        phase => phase_name(phase),
    };
    let summary = format!("{} of volume {volume} {result}", operation.kind().noun());
    if operation.error.is_empty() { summary } else { format!("{summary}: {}", operation.error) }
}

/// Detects automatic moves that fail during a wait.
#[derive(Debug, Default)]
pub struct FailedMoves {
    /// IDs of the moves that had already failed at the start of the wait. Their cause may have been
    /// fixed since.
    initial_ids: Option<BTreeSet<String>>,
}

impl FailedMoves {
    /// Describes a move of one of `volumes` that has failed since the first call.
    pub fn check(&mut self, volumes: &[&Volume]) -> Option<String> {
        let initial_ids = self.initial_ids.get_or_insert_with(|| {
            let moves = volumes.iter().flat_map(|volume| failed_moves(volume));
            moves.map(|operation| operation.id.clone()).collect()
        });

        for volume in volumes {
            for operation in failed_moves(volume) {
                if !initial_ids.contains(&operation.id) {
                    return Some(describe_result(volume.name(), operation));
                }
            }
        }
        None
    }
}

fn failed_moves(volume: &Volume) -> impl Iterator<Item = &VolumeOperation> {
    volume.history.iter().filter(|operation| {
        operation.automatic
            && operation.kind() == VolumeOperationKind::Move
            && operation.phase() == VolumePhase::Failed
    })
}

#[cfg(test)]
mod tests {
    use swarm_api::time::UnixTime;
    use swarm_api::{Annotations, VolumeProgress};

    use super::*;

    #[test]
    fn describes_progress_of_untrusted_reports() {
        let describe = |done_bytes, total_bytes| {
            let progress = Some(VolumeProgress { done_bytes, total_bytes, ..Default::default() });
            describe_progress(&VolumeOperation { progress, ..Default::default() })
        };
        assert_eq!(describe(1, 0), "moving");
        assert_eq!(describe(1, 3), "moving (33%)");
        assert_eq!(describe(u64::MAX, 3), "moving (100%)");
    }

    #[test]
    fn reports_only_automatic_moves_that_fail_during_the_wait() {
        let annotations = Some(Annotations { name: "db".into(), ..Annotations::default() });
        let mut volume = Volume { annotations, ..Volume::default() };
        let mut moves = FailedMoves::default();
        let mut end = |id: &str, automatic, phase| {
            volume.operation =
                Some(VolumeOperation { id: id.into(), automatic, ..Default::default() });
            volume.end_operation(phase, "disk full", UnixTime::EPOCH);
            moves.check(&[&volume])
        };
        assert_eq!(end("earlier", true, VolumePhase::Failed), None);
        assert_eq!(end("manual", false, VolumePhase::Failed), None);
        assert_eq!(end("unneeded", true, VolumePhase::Canceled), None);
        let failure = end("new", true, VolumePhase::Failed);
        assert_eq!(failure.as_deref(), Some("move of volume db failed: disk full"));
    }
}
