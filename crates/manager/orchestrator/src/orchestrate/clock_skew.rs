//! Corrects task timestamps that were written by a previous leader whose clock was ahead. Delays
//! are measured from these timestamps and would otherwise be extended by the skew. Timestamps in
//! the future are shifted back once.

use std::time::Duration;

use swarm_api::Service;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;

use crate::pass::Pass;
use crate::slot::status_time;

/// Allowed skew. A queued pass may read changes committed after its timestamp was taken.
const MAX_SKEW: Duration = Duration::from_secs(1);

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
