//! Finds the tasks that a drain, a node label or a constraint forces off a node, and whose data
//! does not follow them.

use swarm_api::{Node, NodeAvailability, Service, Task};
use swarm_scheduler::matches_placement;
use swarm_spec::volume::claim;

use super::{Change, Data, Effect, EffectKind, may_run};
use crate::slot::bound_copy::is_live;
use crate::volume::binding::managed_claims;
use crate::volume::locate::{can_manage, nodes_in_use, unmanaged_copies, used_unmanaged};

pub(super) fn find(change: &Change<'_>) -> Vec<Effect> {
    let mut effects = Vec::new();
    for (task, service, node) in evicted_tasks(change) {
        for data in data_on_node(change, service, task) {
            let kind = EffectKind::LeavesNode { node: node.hostname().to_owned() };
            let effect = Effect::new(service, data, kind);
            if !effects.contains(&effect) {
                effects.push(effect);
            }
        }
    }

    for &(old, service) in &change.services {
        if let Some(old) = old {
            effects.extend(find_idle(change, old, service));
        }
    }
    effects
}

/// Finds the unmanaged volumes that no task uses now, and that new constraints exclude.
fn find_idle(change: &Change<'_>, old: &Service, service: &Service) -> Vec<Effect> {
    let view = change.after;
    let Some((old_spec, spec)) = old.task_spec().zip(service.task_spec()) else {
        return Vec::new();
    };
    if old_spec.placement == spec.placement {
        return Vec::new();
    }

    let managed = managed_claims(view, service, spec, 1);
    let mut effects = Vec::new();
    for claim in claim::first_slot_claims(service) {
        let is_idle = !claim.mount.read_only
            && claim::find_mount(old, &claim.name).is_some()
            && managed.iter().all(|other| other.name != claim.name)
            && nodes_in_use(view, old, &claim.name).is_empty();
        let excluded = unmanaged_copies(view, &claim.name).into_iter().find(|copy| {
            matches_placement(copy.node, old_spec) && !matches_placement(copy.node, spec)
        });

        if is_idle && let Some(copy) = excluded {
            let kind = EffectKind::LeavesNode { node: copy.node.hostname().to_owned() };
            effects.push(Effect::new(service, Data::Volume(claim.name), kind));
        }
    }
    effects
}

/// Returns the live tasks that could stay on their node before the change, but not after it, each
/// with the new versions of its service and its node.
fn evicted_tasks<'a>(change: &Change<'a>) -> Vec<(&'a Task, &'a Service, &'a Node)> {
    let Change { before, after, .. } = *change;
    let mut tasks = Vec::new();

    for &(old, service) in &change.services {
        let Some(old) = old.filter(|old| old.task_spec() != service.task_spec()) else { continue };
        for task in before.tasks_by_service(service.id()).filter(|task| is_live(task)) {
            if let Some(node) = after.node_of(task)
                && can_stay(old, node)
                && !can_stay(service, node)
            {
                tasks.push((task, service, node));
            }
        }
    }

    for &(old, node) in &change.nodes {
        for task in before.tasks_by_node(node.id()).filter(|task| is_live(task)) {
            if let Some(service) = after.get::<Service>(task.service_id())
                && can_stay(service, old)
                && !can_stay(service, node)
            {
                tasks.push((task, service, node));
            }
        }
    }
    tasks
}

fn can_stay(service: &Service, node: &Node) -> bool {
    node.availability() != NodeAvailability::Drain
        && service.task_spec().is_some_and(|spec| matches_placement(node, spec))
}

/// Returns the data that the task writes to, and that its replacement on another node would lack.
fn data_on_node(change: &Change<'_>, service: &Service, task: &Task) -> Vec<Data> {
    let view = change.after;
    let Some(spec) = service.task_spec().filter(|_| may_run(service) && !service.is_job()) else {
        return Vec::new();
    };

    // A volume that the user has declared as one for each node, or as a cache, is no claim.
    let mut claims = claim::claims(service, spec, task.slot);
    claims.retain(|claim| {
        !claim.mount.read_only
            && used_unmanaged(service, task, &claim.name)
            && can_manage(view, spec, &claim.name)
    });

    // Without another node, the task waits, and finds its data when the node is active again.
    let mut others = view.all::<Node>().filter(|node| node.id != task.node_id);
    if claims.is_empty() || !others.any(|node| matches_placement(node, spec)) {
        return Vec::new();
    }

    let managed = managed_claims(view, service, spec, task.slot);
    claims.retain(|claim| managed.iter().all(|other| other.name != claim.name));
    claims.into_iter().map(|claim| Data::Volume(claim.name)).collect()
}
