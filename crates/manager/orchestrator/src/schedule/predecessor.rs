//! Predecessor lookup for replacement tasks. A replacement is scheduled and prepared while the
//! previous task in its slot is still running. The `scheduler` uses the predecessor to determine
//! which resources become available when it stops.

use std::collections::BTreeMap;

use swarm_api::id::Id;
use swarm_api::{Task, TaskState, UpdateOrder};
use swarm_scheduler::{Predecessor, TaskGroup};

use crate::allocate::{AllocationError, IpPools};
use crate::pass::Pass;
use crate::slot::node_condition::NodeCondition;
use crate::slot::{Slot, update_order};
use crate::volume::replica;

/// Sets the predecessor of each replacement task in the group.
pub(crate) fn set_predecessors<'d>(pass: &'d Pass<'_>, group: &mut TaskGroup<'d>) {
    if !group.tasks.iter().any(|task| is_replacement(pass, task.task_id)) {
        return;
    }

    let Some(service) = pass.service(group.service_id) else { return };
    let may_overlap = update_order(service, service.update_config()) == UpdateOrder::StartFirst;
    let running = pass.tasks_of_service(group.service_id).filter(|t| is_on_healthy_node(pass, t));
    let by_slot: BTreeMap<Slot, &Task> = running.map(|task| (Slot::for_task(task), task)).collect();

    for candidate in group.tasks.iter_mut().filter(|task| is_replacement(pass, task.task_id)) {
        let Some(task) = pass.task(candidate.task_id) else { continue };
        let may_overlap = may_overlap && !replica::has_data(pass, service, task);
        candidate.predecessor = by_slot.get(&Slot::for_task(task)).and_then(|old| {
            Some(Predecessor { task_id: old.id(), node_id: old.node_id()?, may_overlap })
        });
    }
}

/// A replacement has the desired state `Ready` until it may start.
fn is_replacement(pass: &Pass<'_>, task_id: &Id<Task>) -> bool {
    pass.task(task_id).is_some_and(|task| task.desired_state() == TaskState::Ready)
}

/// Returns whether the task should run and occupies a healthy node.
fn is_on_healthy_node(pass: &Pass<'_>, task: &Task) -> bool {
    task.should_run()
        && task.occupies_node()
        && NodeCondition::for_task(pass, task) == NodeCondition::Healthy
}

/// Stops the task's predecessor if it holds an address in an exhausted network, so that the task
/// can use that address. Returns the task's pending message.
pub(crate) fn reclaim_address(
    pass: &mut Pass<'_>,
    pools: &mut Option<IpPools>,
    task: &Task,
    error: &AllocationError,
) -> String {
    let Some(pools) = pools else { return error.to_string() };
    if task.desired_state() != TaskState::Ready {
        return error.to_string();
    }

    let slot = Slot::for_task(task);
    let predecessor = pass
        .tasks_of_service(task.service_id())
        .filter(|t| t.id != task.id && Slot::for_task(t) == slot && is_on_healthy_node(pass, t))
        .find(|t| t.networks.iter().any(|n| pools.is_exhausted(pass, n.network_id())))
        .map(|t| t.id().to_owned());
    let Some(predecessor) = predecessor else { return error.to_string() };

    pass.raise_desired_state(&predecessor, TaskState::Shutdown);
    pass.edit_task(task.id(), |t| {
        "no free address for both tasks".clone_into(&mut t.stop_first_reason)
    });
    format!("waiting for the previous task's address: {error}")
}
