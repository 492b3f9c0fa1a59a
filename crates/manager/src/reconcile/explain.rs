//! Placement diagnostics: evaluates the scheduler's filters for a task on every node.

use swarm_api::{Service, Task};
use swarm_raft_store::View;
use swarm_scheduler::NodeFit;

use super::pass::Pass;
use super::pass::cache::PassCache;
use super::schedule::volume_affinity::has_writable_volumes;
use super::schedule::{network_drivers, scheduler_view, task_group};

/// Evaluates every node for `task` as if it were not assigned yet or, if `task` is `None`, for a new task of the
/// service. The result is sorted with the best node first.
pub(crate) fn explain(
    view: &View,
    service: &Service,
    task: Option<&Task>,
    now: i64,
) -> Vec<NodeFit> {
    let mut no_ids = String::new;
    let cache = PassCache::new(view);
    let pass = Pass::new(&cache, now, &mut no_ids);
    let mut cluster = scheduler_view(&pass);
    if let Some(task) = task {
        cluster.release_task(&task.node_id, &task.id);
    }
    let (drivers, tasks) = (network_drivers(&pass), task.into_iter().collect::<Vec<_>>());
    let group = task_group(service, &tasks, &drivers);
    let mut fits =
        group.map_or_else(Vec::new, |group| swarm_scheduler::explain(&cluster, &group, now));
    if let Some(preferred) = task.and_then(volume_node) {
        fits.sort_by_key(|v| (v.rank == 0, v.node_id != preferred, v.rank));
        let eligible = fits.iter_mut().filter(|v| v.rank > 0);
        eligible.zip(1..).for_each(|(fit, rank)| fit.rank = rank);
        fits.iter_mut().for_each(|fit| fit.has_volumes = fit.node_id == preferred);
    }
    fits
}

/// Returns the node that holds the task's writable volumes, which is preferred for the slot's next task.
fn volume_node(task: &Task) -> Option<&str> {
    let has_volumes = task.spec.as_ref().is_some_and(|spec| has_writable_volumes(spec));
    Some(task.node_id.as_str()).filter(|node_id| has_volumes && !node_id.is_empty())
}
