//! Corrects task timestamps that were written by a previous leader whose clock was ahead. Delays are measured from these
//! timestamps and would otherwise be extended by the skew. Timestamps in the future are shifted back once.

use swarm_api::time::{from_nanos, to_nanos};

use crate::pass::Pass;
use crate::slot::status_time;

/// Allowed skew in nanoseconds. A queued pass may read changes committed after its timestamp was taken.
const MAX_SKEW_NANOS: i64 = 1_000_000_000;

/// Shifts future timestamps of the service's tasks back to the present, preserving the intervals between a task's timestamps.
pub(crate) fn correct_timestamps(pass: &mut Pass<'_>, service_id: &str) {
    let mut skewed = Vec::new();
    for task in pass.tasks_of_service(service_id) {
        let skew = status_time(task).saturating_sub(pass.now);
        if skew > MAX_SKEW_NANOS {
            skewed.push((task.id.clone(), skew));
        }
    }

    for (id, skew) in skewed {
        pass.edit_task(&id, |task| {
            let status = task.status.as_mut().and_then(|s| s.timestamp.as_mut());
            let times = [status, task.start_after.as_mut(), task.running_since.as_mut()];
            for time in times.into_iter().flatten() {
                *time = from_nanos(to_nanos(time).saturating_sub(skew));
            }
        });
    }
}
