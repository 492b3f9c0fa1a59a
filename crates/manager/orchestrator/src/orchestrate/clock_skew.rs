//! Corrects timestamps that were written while the leader's clock was ahead, by a previous leader or
//! before a backward step. Delays are measured from these timestamps and would otherwise be
//! extended by the skew. Timestamps in the future are shifted back once.

use std::time::Duration;

use prost_types::Timestamp;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{Node, Service};

use crate::pass::Pass;
use crate::slot::node_condition::NodeCondition;
use crate::slot::status_time;

/// Allowed skew. A queued pass may read changes committed after its timestamp was taken.
const MAX_SKEW: Duration = Duration::from_secs(1);

/// A forward step of the leader's clock that may be an error.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockStep {
    pub(crate) size: Duration,
    /// A time after the step, by the stepped clock.
    pub(crate) noticed_at: UnixTime,
}

/// Returns the time at which data that is retained until `deadline` may be deleted.
pub(crate) fn retention_deadline(pass: &Pass<'_>, deadline: UnixTime) -> UnixTime {
    pass.cache.clock_step.map_or(deadline, |step| deadline + step.size)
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
    for task in pass.tasks_of_service(service_id) {
        let skew = status_time(task).saturating_duration_since(pass.now);
        if skew > MAX_SKEW {
            skewed.push((task.id().to_owned(), skew));
        }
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
