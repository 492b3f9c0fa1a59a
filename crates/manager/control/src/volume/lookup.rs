//! Resolves and authorizes the volume of a request. ID prefixes are not accepted, because they
//! could also be the names of unmanaged volumes.
//!
//! A volume is *managed* if the store has a `Volume` object for it. An *unmanaged* volume is known
//! only from the inventory of a node. *Adopting* it creates the object, with the data on that node
//! as its current copy.

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{Annotations, LocalVolume, Node, Service, Volume, name};
use swarm_orchestrator::meets_constraints;
use swarm_orchestrator::volume::users::{VolumeUsers, unbound_reason};
use swarm_raft_store::View;
use swarm_spec::volume::claim;

use crate::context::ControlContext;
use crate::operator;

/// Position of a new volume among the IDs that a request generates. Position 0 is the operation.
const VOLUME_ID_INDEX: usize = 1;

/// Returns the name of the volume with this ID or name, which need not exist. Fails if the caller
/// may not access it.
pub fn authorized_name(
    context: &ControlContext,
    view: &View,
    reference: &str,
) -> Result<String, ApiError> {
    let name = view.get::<Volume>(Id::new(reference)).map_or(reference, Volume::name);

    // Whatever is stored must remain removable.
    if view.by_name::<Volume>(name).is_none() {
        name::validate_volume(name)
            .map_err(|error| ApiError::Invalid(format!("volume: {error}")))?;
    }
    operator::check_volume(context.client.as_ref(), view, name)?;
    Ok(name.to_owned())
}

/// Returns a managed volume. The error for an unmanaged volume says why it is not managed.
pub fn managed(context: &ControlContext, view: &View, reference: &str) -> Result<Volume, ApiError> {
    let name = authorized_name(context, view, reference)?;
    if let Some(volume) = view.by_name::<Volume>(&name) {
        return Ok(volume.clone());
    }

    let Some((node, _)) = adoptable_copy(view, &name)? else { return Err(not_found(&name)) };
    let host = node.hostname();
    let reason = format!("it is a local volume on node {host} that no stateful task has used");
    Err(unmanaged(&name, &reason))
}

/// Returns a managed volume, or a new object that adopts an unmanaged volume. The caller must store
/// it. Fails if no node has the volume.
pub fn managed_or_adopted(
    context: &ControlContext,
    view: &View,
    reference: &str,
) -> Result<Volume, ApiError> {
    let volume = managed_or_new(context, view, reference)?;
    // Only the store sets `meta`. A new object without a node means that no copy was found.
    let is_stored = volume.meta.is_some();
    if !is_stored && volume.node_id().is_none() {
        return Err(not_found(volume.name()));
    }
    Ok(volume)
}

/// Like [`managed_or_adopted`], but returns a new object without a copy if no node has the volume.
pub fn managed_or_new(
    context: &ControlContext,
    view: &View,
    reference: &str,
) -> Result<Volume, ApiError> {
    let name = authorized_name(context, view, reference)?;
    if let Some(volume) = view.by_name::<Volume>(&name) {
        return Ok(volume.clone());
    }

    let mut volume = Volume { id: context.nth_new_id(VOLUME_ID_INDEX), ..Volume::default() };
    volume.generation = volume.allocate_generation();
    if let Some((node, copy)) = adoptable_copy(view, &name)? {
        volume.node_id = node.id.clone();
        volume.hostname = node.hostname().to_owned();
        volume.size_bytes = copy.size_bytes;
    }

    // The labels, which hold the volume's policies, come from the first service that mounts it.
    let users = VolumeUsers::new(view).of(&name);
    let mount = users.iter().find_map(|service| claim::find_mount(service, &name));
    let labels = mount.map(|mount| mount.volume_labels.clone()).unwrap_or_default();
    Ok(Volume { annotations: Some(Annotations { name, labels }), ..volume })
}

/// Returns the only copy of an unmanaged volume, if any. Fails if the volume cannot become managed.
fn adoptable_copy<'v>(
    view: &'v View,
    name: &str,
) -> Result<Option<(&'v Node, &'v LocalVolume)>, ApiError> {
    // If a service's tasks are not bound to the volume and can run on several nodes, each of these
    // nodes may get a separate volume with this name.
    for service in VolumeUsers::new(view).of(name) {
        if may_run_on_several_nodes(view, service)
            && let Some(reason) = unbound_reason(view, service, name)
        {
            return Err(unmanaged(name, &reason));
        }
    }

    let mut copies = Vec::new();
    for node in view.all::<Node>() {
        if let Some(copy) =
            node.volumes.iter().find(|copy| copy.name == name && !is_tracked(view, copy))
        {
            copies.push((node, copy));
        }
    }

    let reason = match copies[..] {
        [] => return Ok(None),
        [(node, copy)] if !copy.external => return Ok(Some((node, copy))),
        [_] => "its data is on a device, a network filesystem or a plugin".to_owned(),
        [(first, _), (second, _), ..] => format!(
            "several nodes have a volume of this name, including {} and {}",
            first.hostname(),
            second.hostname()
        ),
    };
    Err(unmanaged(name, &reason))
}

fn may_run_on_several_nodes(view: &View, service: &Service) -> bool {
    let Some(spec) = service.task_spec() else { return false };
    let eligible = view.all::<Node>().filter(|node| meets_constraints(node, spec));
    eligible.take(2).count() > 1
}

/// Returns whether a node's volume is a copy of a managed volume, which may be outdated or pending
/// deletion.
pub fn is_tracked(view: &View, copy: &LocalVolume) -> bool {
    copy.volume_id().is_some_and(|id| view.get_including_deleted(id).is_some())
}

fn unmanaged(name: &str, reason: &str) -> ApiError {
    ApiError::Conflict(format!("volume {name} is not managed by the cluster: {reason}"))
}

fn not_found(name: &str) -> ApiError {
    ApiError::NotFound(format!("volume {name} not found"))
}
