//! Protects deadlines from wrong clocks.
//!
//! Timestamps that were written while the leader's clock was ahead, by a previous leader or before
//! a backward step, would extend delays. They are shifted back once, or are read through
//! [`timeout_start`]. A clock that is ahead now would shorten leases and retention periods, which
//! therefore count only the [`ObservedTime`].

use std::ops::Range;
use std::time::Duration;

use prost_types::Timestamp;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::volume::RETENTION_PERIOD;
use swarm_api::{Node, Service, Task, Volume};
use swarm_controller::clock::Clock;

use crate::pass::Pass;
use crate::slot::node_condition::NodeCondition;
use crate::slot::status_time;

/// Allowed skew. A queued pass may read changes committed after its timestamp was taken.
const MAX_SKEW: Duration = Duration::from_secs(1);
/// Longest wait for a retention deadline while the clock is ahead, which can end at any time.
const RETENTION_RECHECK: Duration = Duration::from_secs(3600);
/// Largest amount by which a clock that is behind may shorten the retention of a volume copy.
const MAX_RETENTION_ERROR: Duration = Duration::from_secs(15 * 60);

/// The facts that the leader's monotonic clock confirms about its wall clock.
#[derive(Clone, Debug)]
pub(crate) struct ObservedTime {
    /// From the start of the orchestrator or the last step, until after the pass's view was taken.
    pub(crate) steady: Range<UnixTime>,
    /// The result of `Clock::accepted_time`.
    pub(crate) accepted: UnixTime,
    /// Only for [`timeout_start`]. A pass takes the present from `Pass::now`.
    pub(crate) clock: Clock,
}

/// Returns the time at which data that is retained until `deadline` may be deleted, or else a time
/// in the future at which to ask again.
pub(crate) fn retention_deadline(pass: &Pass<'_>, deadline: UnixTime) -> UnixTime {
    let Some(observed) = &pass.cache.observed_time else { return deadline };
    let step = pass.now.saturating_duration_since(observed.accepted);
    if step.is_zero() { deadline } else { (deadline + step).min(pass.now + RETENTION_RECHECK) }
}

/// Gives a whole retention period to each copy that may have been retired by a clock that is
/// behind. A leader with the right time would otherwise delete it early.
pub(crate) fn correct_retention(pass: &Pass<'_>, volume: &mut Volume) {
    let Some(observed) = &pass.cache.observed_time else { return };
    let present = observed.steady.end;
    if observed.accepted <= present + MAX_RETENTION_ERROR {
        return;
    }

    for copy in volume.retained.iter_mut().filter(|copy| !copy.expired) {
        if copy.expires_at.is_some_and(|time| UnixTime::from(time) <= present + RETENTION_PERIOD) {
            copy.expires_at = Some((observed.accepted + RETENTION_PERIOD).into());
        }
    }
}

/// Returns the time at which this leader started, or its clock last stepped.
pub(crate) fn steady_since(pass: &Pass<'_>) -> UnixTime {
    pass.cache.observed_time.as_ref().map_or(UnixTime::EPOCH, |observed| observed.steady.start)
}

/// Returns the time from which a timeout counts that started at `stored`, which may be from a clock
/// that was ahead of the current one.
pub(crate) fn timeout_start(pass: &Pass<'_>, stored: UnixTime) -> UnixTime {
    let observed = pass.cache.observed_time.as_ref();
    observed.map_or(stored, |observed| observed.clock.start_of_wait(stored))
}

/// Moves a future timestamp to `now`. Returns whether it was in the future.
fn correct(time: Option<&mut Timestamp>, now: UnixTime) -> bool {
    let Some(time) = time.filter(|time| UnixTime::from(**time) > now + MAX_SKEW) else {
        return false;
    };
    *time = now.into();
    true
}

/// Corrects the start times of the service's update and canary step, and the times at which the
/// nodes of its tasks went down.
pub(crate) fn correct_service(pass: &mut Pass<'_>, service_id: &Id<Service>) {
    let now = pass.now;

    if let Some(mut service) = pass.service(service_id).filter(|s| s.is_updating()).cloned() {
        let update = service.update_status.as_mut().and_then(|status| status.started_at.as_mut());
        let is_update_corrected = correct(update, now);
        let step = service.canary.as_mut().and_then(|canary| canary.step_started_at.as_mut());
        if correct(step, now) || is_update_corrected {
            pass.put_service(service);
        }
    }

    let mut nodes: Vec<Node> = Vec::new();
    for task in pass.tasks_of_service(service_id).filter(|task| task.occupies_node()) {
        if NodeCondition::for_task(pass, task) == NodeCondition::Down
            && let Some(node) = pass.node_of(task)
            && correct(node.status.as_ref().and_then(|status| status.since).as_mut(), now)
        {
            nodes.push(node.clone());
        }
    }
    for mut node in nodes {
        node.status.get_or_insert_default().since = Some(now.into());
        pass.put_node(node);
    }
}

/// Shifts future timestamps of the service's tasks back to the present, preserving the intervals
/// between a task's timestamps.
pub(crate) fn correct_timestamps(pass: &mut Pass<'_>, service_id: &Id<Service>) {
    let mut skewed = Vec::new();
    let mut postponed = Vec::new();
    for task in pass.tasks_of_service(service_id) {
        let skew = status_time(task).saturating_duration_since(pass.now);
        if skew > MAX_SKEW {
            skewed.push((task.id().to_owned(), skew));
        } else if let Some(time) = corrected_start(task, pass.now) {
            postponed.push((task.id().to_owned(), time));
        }
    }

    for (id, time) in postponed {
        pass.edit_task(&id, |task| task.start_after = Some(time.into()));
    }

    for (id, skew) in skewed {
        pass.edit_task(&id, |task| {
            let status = task.status.as_mut().and_then(|s| s.timestamp.as_mut());
            let times = [status, task.start_after.as_mut(), task.running_since.as_mut()];
            for time in times.into_iter().flatten() {
                *time = (UnixTime::from(*time) - skew).into();
            }
        });
    }
}

/// Returns the new start time of a task that was created by a clock that was ahead. A report of its
/// node can replace the status's timestamp before that has shown the skew.
fn corrected_start(task: &Task, now: UnixTime) -> Option<UnixTime> {
    let created_at = UnixTime::from(task.meta.as_ref()?.created_at.as_ref()?);
    let start_after = UnixTime::from(task.start_after.as_ref()?);
    let start = now + start_after.saturating_duration_since(created_at);

    // A corrected time precedes the creation, so the correction is not repeated.
    (start_after + MAX_SKEW >= created_at && start + MAX_SKEW < created_at).then_some(start)
}
