//! Gives the copies of a snapshot to the volumes of a new clone. No file is copied: the node renames
//! each copy, as for any promotion.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::stack::NAMESPACE_LABEL;
use swarm_api::time::UnixTime;
use swarm_api::{AnonymousVolume, CopyRef, Mount, Node, Service, Volume, id};
use swarm_raft_store::View;
use swarm_spec::volume::claim::{find_mount, named_mounts};
use swarm_spec::volume::policy::NODE_LOSS_LABEL;

use super::mounts::{is_plain, remove_protection};
use super::rename::Renaming;
use crate::stack::manifest::declared_services;
use crate::stack::snapshot::take::volumes_with_data;
use crate::stack::writer::StackWriter;
use crate::volume::{copies, operation};

/// Time for which the source still lists a copy that its node has to rename. If the clone is removed
/// first, the copy then expires.
const HANDOVER_TIME: Duration = Duration::from_secs(600);

/// Returns whether the snapshot of `stack` would have a volume.
pub fn has_data(view: &View, stack: &str) -> bool {
    volumes_with_data(view, stack).next().is_some()
}

/// Creates the volumes of the clone from the copies of `snapshot`, and returns the time of its capture.
/// A dry run has no snapshot, and pretends to use the current copies.
pub fn create(
    writer: &mut StackWriter<'_>,
    renaming: Renaming<'_>,
    snapshot: Option<&str>,
) -> Result<UnixTime, ApiError> {
    let view = writer.tx.view().clone();
    let now = writer.context.clock.now();

    let mut captured_at = now;
    for original in volumes_with_data(&view, renaming.from) {
        let node = operation::copy_node(&view, original)?;
        let mut generation = original.generation;
        if !writer.context.is_simulation {
            (generation, captured_at) = release_copy(writer, original, snapshot)?;
        }

        let volume = new_volume(writer.new_id(), renaming, original, node, generation, now);
        if view.by_name::<Volume>(volume.name()).is_some() {
            return Err(ApiError::AlreadyExists(format!(
                "volume {} already exists: choose another name for the clone",
                volume.name()
            )));
        }
        writer.tx.create(volume)?;
    }
    Ok(captured_at)
}

/// Takes the copy of `original` out of `snapshot`. Returns its generation and the time of its capture.
fn release_copy(
    writer: &mut StackWriter<'_>,
    original: &Volume,
    snapshot: Option<&str>,
) -> Result<(u64, UnixTime), ApiError> {
    let now = writer.context.clock.now();
    let mut volume = original.clone();
    let found = volume.retained.iter_mut().find(|copy| {
        let is_part = copy.snapshot.as_ref().is_some_and(|record| Some(&*record.id) == snapshot);
        is_part && !copy.expired && copy.node_id == original.node_id
    });
    let Some(copy) = found else {
        let name = original.name();
        return Err(ApiError::Conflict(format!(
            "volume {name} has changed during the copy: try again"
        )));
    };

    copy.snapshot = None;
    copy.expires_at = Some((now + HANDOVER_TIME).into());
    let result = (copy.generation, copy.captured_at.map_or(now, UnixTime::from));
    writer.tx.update(volume)?;
    Ok(result)
}

fn new_volume(
    id: String,
    renaming: Renaming<'_>,
    original: &Volume,
    node: &Node,
    generation: u64,
    now: UnixTime,
) -> Volume {
    let mut annotations = original.annotations.clone().unwrap_or_default();
    annotations.name = match original.anonymous {
        Some(_) => anonymous_name(&id),
        None => renaming.name(original.name()),
    };
    renaming.labels(&mut annotations.labels);
    remove_protection(&mut annotations.labels);

    // The service of this name takes over the volume, as after a removal of its stack.
    let anonymous = original.anonymous.clone().map(|replica| AnonymousVolume {
        service_id: String::new(),
        service_name: renaming.name(&replica.service_name),
        stack: renaming.to.to_owned(),
        ..replica
    });

    let mut volume = Volume { id, annotations: Some(annotations), anonymous, ..Volume::default() };
    let source = CopyRef { node_id: node.id.clone(), volume_id: original.id.clone(), generation };
    copies::make_current(&mut volume, source, node, original.size_bytes, now);
    volume
}

/// Returns 64 hexadecimal digits, like the name that a node would choose.
pub(super) fn anonymous_name(volume_id: &str) -> String {
    let part = |index: u8| format!("{:016x}", id::stable_hash(&format!("{index} {volume_id}")));
    (0..4).map(part).collect()
}

/// Rejects a new clone that would start with an empty volume where its source has data. `view` has the
/// clone's services and volumes.
pub fn check_complete(view: &View, renaming: Renaming<'_>) -> Result<(), ApiError> {
    for original in declared_services(view, renaming.from) {
        let Some(service) = view.by_name::<Service>(&renaming.name(original.name())) else {
            continue;
        };

        let mounts = original.task_spec().into_iter().flat_map(named_mounts);
        for mount in mounts.filter(|mount| is_persistent(mount)) {
            if lacks_copy(view, service, &renaming.name(&mount.source), renaming.to)
                && may_exist(view, original, &mount.source)
            {
                let name = &mount.source;
                return Err(ApiError::Conflict(format!(
                    "volume {name} of service {} cannot be copied, because it is no managed volume of \
                     the stack: allow empty={name} for an empty directory",
                    original.name()
                )));
            }
        }
    }
    Ok(())
}

fn is_persistent(mount: &Mount) -> bool {
    let is_disposable = mount.volume_labels.get(NODE_LOSS_LABEL).is_some_and(|v| v == "recreate");
    is_plain(mount) && mount.volume_driver_opts.is_empty() && !is_disposable
}

/// Returns whether the volume that `service` mounts as `source` may have data. A node reports a new
/// volume only some time after a task has created it.
fn may_exist(view: &View, service: &Service, source: &str) -> bool {
    let reported = view.all::<Node>().flat_map(|node| &node.volumes).map(|local| &*local.name);
    let mut names = view.all::<Volume>().map(Volume::name).chain(reported);
    names.any(|name| find_mount(service, name).is_some_and(|mount| mount.source == source))
        || view.tasks_by_service(service.id()).any(|task| task.running_since.is_some())
}

/// Returns whether `service` mounts `source`, which may be a template, and gets no volume of `stack`.
fn lacks_copy(view: &View, service: &Service, source: &str, stack: &str) -> bool {
    let mut mounts = service.task_spec().into_iter().flat_map(named_mounts);
    let is_copy = |volume: &Volume| {
        volume.labels().and_then(|labels| labels.get(NAMESPACE_LABEL)).is_some_and(|s| s == stack)
            && find_mount(service, volume.name()).is_some_and(|mount| mount.source == source)
    };
    mounts.any(|mount| mount.source == source) && !view.all::<Volume>().any(is_copy)
}
