//! Times that a leader wrote whose clock was ahead of this one's. Delays are counted from them, and would be longer by as much
//! as the two clocks differ. Nothing has happened later than now: such a task's times are moved here, once.

use swarm_api::time::{from_nanos, to_nanos};

use crate::reconcile::pass::Pass;
use crate::reconcile::slot::status_at;

/// A pass may wait for its turn, and read what was written meanwhile.
const MAX_SKEW: i64 = 1_000_000_000;

/// Moves the times of the service's tasks that lie ahead. What lies between two times of a task stays.
pub(crate) fn correct(pass: &mut Pass<'_>, service_id: &str) {
    let now = pass.now;
    let tasks = pass.tasks_of_service(service_id);
    let skewed: Vec<(String, i64)> = tasks
        .map(|task| (task, status_at(task).saturating_sub(now)))
        .filter(|(_, skew)| *skew > MAX_SKEW)
        .map(|(task, skew)| (task.id.clone(), skew))
        .collect();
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
