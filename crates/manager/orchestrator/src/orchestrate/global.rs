//! Global services: one task on each eligible node.

use std::collections::BTreeMap;

use swarm_api::id::IdBuf;
use swarm_api::{Node, NodeAvailability, Service, TaskSpec, TaskState};

use crate::pass::Pass;
use crate::slot::new_task::{create_task, initial_state};
use crate::slot::restart_policy::is_occupied;
use crate::slot::up_to_date::meets_constraints;
use crate::slot::{Slot, tasks_by_slot};

/// Creates missing tasks and stops tasks on nodes that are no longer eligible.
pub(crate) fn reconcile(pass: &mut Pass<'_>, service: &Service) {
    let eligible = eligible_nodes(pass, service);
    let by_slot = tasks_by_slot(pass, service.id());

    let mut to_stop = Vec::new();
    for (slot, tasks) in &by_slot {
        let desired = match slot.node(pass) {
            // Leave the task unchanged: it may still be running when the node reconnects.
            Some(node) if node.is_down() => continue,
            Some(node) if eligible.contains_key(node.id()) => continue,
            Some(_) => TaskState::Shutdown,
            None => TaskState::Remove,
        };
        to_stop.extend(tasks.iter().map(|t| (t.id().to_owned(), desired)));
    }

    let mut to_create = Vec::new();
    for (node_id, &is_available) in &eligible {
        let slot = Slot { node_id: Some(node_id.clone()), ..Slot::default() };
        let is_vacant = by_slot.get(&slot).is_none_or(|tasks| !is_occupied(tasks));
        if is_available && is_vacant {
            let desired = initial_state(pass, service, &by_slot, &slot);
            to_create.push((slot, desired));
        }
    }

    for (id, desired) in to_stop {
        pass.raise_desired_state(&id, desired);
    }
    for (slot, desired) in to_create {
        create_task(pass, service, &slot, desired);
    }
}

/// Returns the nodes eligible for a global service. The value is `true` if the node currently
/// accepts new tasks. A paused node, for example, keeps its task but gets no new one.
pub(crate) fn eligible_nodes(pass: &Pass<'_>, service: &Service) -> BTreeMap<IdBuf<Node>, bool> {
    let Some(spec) = service.task_spec() else { return BTreeMap::new() };
    pass.all_nodes()
        .filter(|node| {
            meets_constraints(node, spec) && node.availability() != NodeAvailability::Drain
        })
        .map(|node| (node.id().to_owned(), node.is_available()))
        .collect()
}

/// Returns whether the node should run a task of a global service with this spec, regardless of the
/// state of its last task.
pub fn should_have_task(node: &Node, spec: &TaskSpec) -> bool {
    node.is_available() && meets_constraints(node, spec)
}
