//! Tasks that were assigned before their volume became managed, for example because their service
//! was scaled down, or because a stateful service began to mount the same volume.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::{Node, Service, Task, Volume, VolumeCondition};
use swarm_spec::volume::claim::{self, Claim};

use super::binding::{bind, ensure_volume, managed_claims};
use super::locate::data_node;
use super::{hostname, replace};
use crate::pass::Pass;
use crate::slot::bound_copy::{is_live, next_node};
use crate::slot::was_prepared;

/// Returns the services that mount one of the volumes, but have never been bound to it.
pub(super) fn unbound_services(
    pass: &Pass<'_>,
    volume_ids: &BTreeSet<IdBuf<Volume>>,
) -> Vec<IdBuf<Service>> {
    if volume_ids.is_empty() {
        return Vec::new();
    }

    let mut ids = Vec::new();
    for service in pass.all_services() {
        for claim in claim::first_slot_claims(service) {
            if let Some(volume) = pass.volume_by_name(&claim.name)
                && volume_ids.contains(volume.id())
                && !volume.bound_services.iter().any(|name| name == service.name())
            {
                ids.push(service.id().to_owned());
            }
        }
    }
    ids
}

/// Binds the service's assigned tasks to their managed volumes. A task is replaced only if the
/// volume's current copy is on another node, or if the volume was abandoned.
pub(crate) fn adopt_assigned_tasks(pass: &mut Pass<'_>, service_id: &Id<Service>) {
    let Some(service) = pass.service(service_id) else { return };
    if service.task_spec().is_none_or(|spec| claim::named_mounts(spec).next().is_none()) {
        return;
    }

    let assigned = pass.tasks_of_service(service_id).filter(|t| is_live(t) && t.occupies_node());
    let unbound = assigned.filter(|task| !unbound_claims(pass, service, task).is_empty());
    let mut tasks: Vec<Task> = unbound.cloned().collect();
    // The data of a task that has run takes precedence over the empty volume of its replacement.
    tasks.sort_by_key(|task| (Reverse(task.state()), pass.creation_order(task)));

    let service = service.clone();
    for task in &tasks {
        for claim in unbound_claims(pass, &service, task) {
            adopt_claim(pass, &service, task, &claim);
        }
    }
}

/// Returns the task's claims of managed volumes that it is not bound to.
fn unbound_claims<'t>(pass: &Pass<'_>, service: &Service, task: &'t Task) -> Vec<Claim<'t>> {
    let Some(spec) = task.spec.as_deref() else { return Vec::new() };
    if pass.node_of(task).is_none() {
        return Vec::new();
    }

    let mut claims = managed_claims(pass, service, spec, task.slot);
    claims.retain(|claim| task.volumes.iter().all(|binding| binding.name != claim.name));
    claims
}

/// Binds the task to the volume of `claim`, or restarts it if it has mounted other data.
fn adopt_claim(pass: &mut Pass<'_>, service: &Service, task: &Task, claim: &Claim<'_>) {
    // A task that has not been prepared has no data yet. If an earlier task left some on another
    // node, that is the data to keep.
    let Some(mut node_id) = task.node_id().map(Id::to_owned) else { return };
    if !was_prepared(task)
        && let Some(spec) = task.spec.as_deref()
        && let Some(node) = data_node(pass, service, spec, task.slot, &claim.name)
    {
        node_id = node.id().to_owned();
    }
    ensure_volume(pass, claim, &node_id);

    let Some(volume) = pass.volume_by_name(&claim.name).cloned() else { return };
    // Abandoning a volume starts a new, empty generation. Only a volume's first generation is 1.
    if volume.condition() == VolumeCondition::New && volume.generation > 1 {
        // The node replaces the data that the task has mounted with an empty copy.
        replace::restart(pass, task, &format!("volume {} was abandoned", claim.name));
    } else if volume.node_id == task.node_id {
        let generation = volume.generation;
        bind(pass, task, volume, generation);
    } else {
        let host = next_node(&volume).map_or("", |node_id| hostname(pass, node_id));
        let reason = format!("volume {} is on node {host}", claim.name);
        if claim.is_exclusive {
            replace::restart(pass, task, &reason);
        } else if task.eviction_reason.is_empty() {
            // Replicas leave their separate copies one at a time, as in a drain.
            pass.edit_task(task.id(), |task| reason.clone_into(&mut task.eviction_reason));
        }
    }
}

/// Returns a sort key for scaling down: slots with a lower key are kept first.
///
/// If each slot has its own volumes, the key is the slot number. Otherwise it is 0 for a slot on
/// the node of the service's volumes, and 1 for any other slot.
pub(crate) fn keep_order(
    pass: &Pass<'_>,
    service: &Service,
    slot: u64,
    node_id: Option<&Id<Node>>,
) -> u64 {
    let Some(spec) = service.task_spec() else { return 0 };
    let claims = claim::claims(service, spec, slot);
    if claims.iter().any(|claim| claim.is_stateful() && is_per_slot(service, claim)) {
        return slot;
    }

    let mut volumes = claims.iter().filter_map(|claim| pass.volume_by_name(&claim.name));
    let has_remote_volume = volumes.any(|volume| volume.node_id() != node_id);
    if has_remote_volume { 1 } else { 0 }
}

/// Returns whether the name of the claim's volume depends on the slot number.
fn is_per_slot(service: &Service, claim: &Claim<'_>) -> bool {
    // Compare with the name for slot 0. Real slots are numbered from 1, so the names differ exactly
    // if they contain the slot number.
    let name_for_slot_zero = claim::volume_name(service, claim.mount, 0);
    name_for_slot_zero.as_ref() != Some(&claim.name)
}
