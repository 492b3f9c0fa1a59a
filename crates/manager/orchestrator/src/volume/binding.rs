//! Bindings between tasks and volumes: the volumes that a task needs, and their creation.

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{Annotations, Node, Service, Task, TaskSpec, Volume, VolumeBinding};
use swarm_scheduler::matches_placement;
use swarm_spec::volume::claim::{self, Claim};

use super::locate::{self, State};
use super::set_owner;
use crate::pass::Pass;
use crate::slot::bound_copy::replacing_operation;

/// Maximum number of entries in `Volume.bound_services`.
const MAX_BOUND_SERVICES: usize = 64;

/// Returns the claims to which a task with `spec` must be bound. Each is stateful or names an
/// existing volume.
pub(crate) fn managed_claims<'s>(
    state: &impl State,
    service: &Service,
    spec: &'s TaskSpec,
    slot: u64,
) -> Vec<Claim<'s>> {
    let mut claims = claim::claims(service, spec, slot);
    claims.retain(|claim| match state.volume_by_name(&claim.name) {
        Some(volume) => !uses_separate_copy(state, service, spec, volume),
        None => claim.is_stateful() && locate::can_manage(state, spec, &claim.name),
    });

    // A volume can be mounted more than once. Sort a writable mount first, so that it is kept.
    claims.sort_by_key(|claim| (claim.name.clone(), claim.mount.read_only));
    claims.dedup_by(|a, b| a.name == b.name);
    claims
}

/// Returns whether the service uses an unmanaged volume of the same name, because it has never used
/// `volume` and is restricted to other nodes.
fn uses_separate_copy(
    state: &impl State,
    service: &Service,
    spec: &TaskSpec,
    volume: &Volume,
) -> bool {
    let is_bound = volume.bound_services.iter().any(|name| name == service.name());
    if is_bound || state.view().owner_of(volume).is_some_and(|owner| matches_placement(owner, spec))
    {
        return false;
    }

    // The service needs its own copy if no node suits both it and the volume's other services. For
    // example, two services that are pinned to different nodes and both mount `data` could never
    // run if they had to share it.
    let others: Vec<&TaskSpec> =
        sharing_services(state, volume).filter_map(Service::task_spec).collect();
    let possible_owners: Vec<&Node> = state
        .view()
        .all::<Node>()
        .filter(|node| others.iter().all(|other| matches_placement(node, other)))
        .collect();
    let is_disjoint = !others.is_empty()
        && !possible_owners.is_empty()
        && !possible_owners.iter().any(|node| matches_placement(node, spec));
    if is_disjoint {
        return true;
    }

    // A service that has already written to its own copy keeps it, even if the conflicting services
    // or their nodes have been removed since.
    let is_pinned = spec.placement.as_ref().is_some_and(|p| !p.constraints.is_empty());
    is_pinned && locate::has_unmanaged_data(state, service, spec, volume.name())
}

/// Returns the services that have been bound to the volume and still mount it.
pub(crate) fn sharing_services<'d>(
    state: &'d impl State,
    volume: &'d Volume,
) -> impl Iterator<Item = &'d Service> {
    let stored =
        volume.bound_services.iter().filter_map(|name| state.view().by_name::<Service>(name));
    let services = stored.filter_map(|service| state.service(service.id()));
    services.filter(|service| claim::uses(service, volume))
}

/// Creates the volume for `claim` on a node, or gives an abandoned volume that node. Other volumes
/// are unchanged.
pub(crate) fn ensure_volume(pass: &mut Pass<'_>, claim: &Claim<'_>, node_id: &Id<Node>) {
    let mut volume = match pass.volume_by_name(&claim.name).cloned() {
        Some(volume) if volume.node_id().is_some() || replacing_operation(&volume).is_some() => {
            return;
        }
        Some(volume) => volume,
        None => {
            let labels = claim.mount.volume_labels.clone();
            let annotations = Some(Annotations { name: claim.name.clone(), labels });
            Volume { id: pass.new_id(), annotations, ..Volume::default() }
        }
    };

    // Generation 0 means that the volume has never had a copy.
    if volume.generation == 0 {
        volume.generation = volume.allocate_generation();
    }
    set_owner(pass, &mut volume, node_id);
    pass.put_volume(volume);
}

/// Binds the task to `generation` of the volume, and records its service in the volume.
pub(crate) fn bind(pass: &mut Pass<'_>, task: &Task, mut volume: Volume, generation: u64) {
    pass.bind_task(task.id(), VolumeBinding { generation, ..volume.binding() });

    let Some(name) = pass.service(task.service_id()).map(|s| s.name().to_owned()) else { return };
    let names = &mut volume.bound_services;
    if names.contains(&name) {
        return;
    }

    if names.len() >= MAX_BOUND_SERVICES {
        // Drop a service that no longer exists, or else the oldest entry.
        let removed = names.iter().position(|name| pass.view.by_name::<Service>(name).is_none());
        names.remove(removed.unwrap_or(0));
    }
    names.push(name);
    pass.put_volume(volume);
}
