//! Delays derived from the history of a volume, so that they survive a change of leader.

use std::time::Duration;

use swarm_api::time::UnixTime;
use swarm_api::{Volume, VolumeOperation, VolumeOperationKind, VolumePhase};
use swarm_throttle::Backoff;

/// Delay after a canceled move or the first failed one. It doubles with each further failure.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Upper limit for the retry delay.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(600);

/// Time after a backup or restore during which the tasks that it stopped can restart on a paused or
/// draining node.
const RESUME_PERIOD: Duration = Duration::from_secs(10);

/// Returns the failed and canceled moves since the last successful one, latest first.
pub(super) fn unsuccessful_moves(volume: &Volume) -> impl Iterator<Item = &VolumeOperation> {
    let moves = volume.history.iter().rev().filter(|op| op.kind() == VolumeOperationKind::Move);
    moves.take_while(|operation| operation.phase() != VolumePhase::Succeeded)
}

/// Returns the earliest time of the next automatic move, if it is in the future.
pub(super) fn retry_time(volume: &Volume, now: UnixTime) -> Option<UnixTime> {
    let last = unsuccessful_moves(volume).next()?;
    let failures = unsuccessful_moves(volume).take_while(|op| op.phase() == VolumePhase::Failed);
    let failures = u32::try_from(failures.count()).unwrap_or(u32::MAX);
    let delay = Backoff::new(RETRY_DELAY, MAX_RETRY_DELAY).delay(failures);
    period_end(last, delay, now)
}

/// Returns the end of the period in which stopped tasks can restart on a paused or draining node,
/// if it is in the future.
pub(super) fn resume_deadline(volume: &Volume, now: UnixTime) -> Option<UnixTime> {
    let last = volume.history.last()?;
    match last.kind() {
        VolumeOperationKind::Move => retry_time(volume, now),
        VolumeOperationKind::Verify
        | VolumeOperationKind::Standby
        | VolumeOperationKind::Snapshot => None,
        VolumeOperationKind::Backup
        | VolumeOperationKind::Restore
        | VolumeOperationKind::Failover => period_end(last, RESUME_PERIOD, now),
    }
}

/// Returns the time at which `period` has elapsed since the operation ended, if it is in the
/// future. An end time from a previous leader whose clock was far ahead is ignored.
fn period_end(operation: &VolumeOperation, period: Duration, now: UnixTime) -> Option<UnixTime> {
    let ended_at = UnixTime::from(operation.phase_changed_at.as_ref()?);
    let is_recent = now - period < ended_at && ended_at < now + period;
    if is_recent { Some(ended_at + period) } else { None }
}
