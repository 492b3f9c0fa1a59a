//! Failover to the standby copy: its preconditions, its automatic start and its commit. In between,
//! it is an operation like a restore. See `docs/design/standby.md`.

use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::text::duration;
use swarm_api::time::UnixTime;
use swarm_api::{
    CopyRef, Node, Service, Standby, Task, TaskState, Volume, VolumeCondition, VolumeOperation,
    VolumeOperationKind, VolumePhase,
};
use swarm_raft_store::View;
use swarm_spec::volume::claim;

use super::binding::sharing_services;
use super::planned_absence::{self, PlannedAbsence};
use super::{set_owner, standby, unavailable_reason};
use crate::lease::{self, is_singleton};
use crate::orchestrate::clock_skew::timeout_start;
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::slot::node_condition::lease_expiry;

/// Delay before a failed automatic failover is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Reason that a volume cannot fail over.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    #[error("it has no complete standby copy")]
    NoCopy,
    #[error("its standby node {host} is not ready")]
    NodeNotReady { host: String },
    #[error("its standby node {host} is not active, or does not satisfy its services' placement")]
    NodeUnsuitable { host: String },
    #[error("the disk of its standby node {host} is full ({available}): free some space")]
    DiskFull { host: String, available: String },
    #[error("another copy may be newer than the current one")]
    InDoubt,
    #[error("task {task} is not a singleton, so it may still be running on node {host}")]
    Unfenced { task: String, host: String },
    #[error("service {service} is not a singleton, so it may still be running on node {host}")]
    UnfencedService { service: String, host: String },
    #[error("it could lose the writes of {loss}, but max-loss is {limit}")]
    ExceedsMaxLoss { loss: String, limit: String },
    #[error("the age of its standby copy is unknown, because the leader's clock has changed")]
    UnknownAge,
    #[error("node {host} is drained for maintenance")]
    Maintenance { host: String },
    #[error(
        "node {host} {absence}; wait for the node, or run 'swarmctl volume failover {volume}' to \
         give up its last writes"
    )]
    Planned { volume: String, host: String, absence: PlannedAbsence },
    #[error("most nodes failed at once, so the managers may be the ones that are isolated")]
    MassFailure,
    #[error("a user has canceled it")]
    Canceled,
    #[error("the last attempt failed: {error}")]
    Failed { error: String },
}

/// Returns the volume's standby copy. Fails if not even a user can fail over to it.
pub fn standby_copy<'v>(view: &View, volume: &'v Volume) -> Result<&'v Standby, Obstacle> {
    let standby = volume.standby.as_deref().filter(|standby| standby.captured_at.is_some());
    let standby = standby.ok_or(Obstacle::NoCopy)?;

    let host = standby.hostname.clone();
    let node = view.get::<Node>(Id::new(&standby.node_id));
    let Some(node) = node.filter(|node| node.is_ready()) else {
        return Err(Obstacle::NodeNotReady { host });
    };
    // The scheduler would place no task there, and a database could not write.
    if let Some(disk) = node.full_disk() {
        return Err(Obstacle::DiskFull { host, available: disk.available.clone() });
    }
    if volume.is_in_doubt() {
        return Err(Obstacle::InDoubt);
    }
    Ok(standby)
}

/// Returns the failover that has failed with the present standby copy, if the last one did.
pub fn failed_attempt(volume: &Volume) -> Option<&VolumeOperation> {
    let captured_at = volume.standby.as_ref()?.captured_at.map(UnixTime::from)?;
    let last = volume.history.iter().rfind(|op| op.kind() == VolumeOperationKind::Failover)?;

    // A refresh since then has replaced a copy that was missing, corrupt or too old.
    let is_same_copy = last.started_at.map(UnixTime::from) >= Some(captured_at);
    if last.phase() == VolumePhase::Failed && is_same_copy { Some(last) } else { None }
}

/// Returns whether to suggest a failover: one is possible, and none is running or has just failed.
pub fn is_advisable(view: &View, volume: &Volume) -> bool {
    let kind = volume.operation.as_ref().map(VolumeOperation::kind);
    standby_copy(view, volume).is_ok()
        && kind != Some(VolumeOperationKind::Failover)
        && failed_attempt(volume).is_none()
}

/// Fails if a task may keep writing to the current copy after a failover, because its node is
/// unreachable and it has no lease.
pub fn check_fencing(view: &View, volume: &Volume) -> Result<(), Obstacle> {
    let Some(node_id) = volume.node_id() else { return Ok(()) };
    // A ready node stops its tasks on request, and the commit waits for that.
    if view.owner_of(volume).is_some_and(Node::is_ready) {
        return Ok(());
    }

    for task in view.tasks_by_node(node_id) {
        // The managers have given up on an orphaned task, but its isolated node does not know that.
        let may_run = task.occupies_node() || task.state() == TaskState::Orphaned;
        if may_run && !is_singleton(task) && may_write(view, task, volume) {
            return Err(Obstacle::Unfenced {
                task: task.slot_name(),
                host: volume.hostname.clone(),
            });
        }
    }

    // The records of a lost node's tasks are eventually deleted, which does not stop the tasks.
    for service in volume.bound_services.iter().filter_map(|name| view.by_name::<Service>(name)) {
        let Some(spec) = service.task_spec().filter(|spec| !spec.singleton) else { continue };
        let Some(found) = claim::find_mount(service, volume.name()) else { continue };
        if claim::named_mounts(spec).any(|mount| mount.source == found.source && !mount.read_only) {
            let service = service.name().to_owned();
            return Err(Obstacle::UnfencedService { service, host: volume.hostname.clone() });
        }
    }
    Ok(())
}

/// Returns whether a task on the volume's node has a writable mount of it.
fn may_write(view: &View, task: &Task, volume: &Volume) -> bool {
    // Without the service, the names of the mounts cannot be expanded, so any binding counts.
    let Some(service) = view.get::<Service>(task.service_id()) else {
        return task.volumes.iter().any(|binding| binding.volume_id == volume.id);
    };

    let mut mounts = task.spec.as_deref().into_iter().flat_map(claim::named_mounts);
    mounts.any(|mount| {
        let name = claim::volume_name(service, mount, task.slot);
        !mount.read_only && name.as_deref() == Some(volume.name())
    })
}

/// Returns the time at which the node was marked as down, or `None` if it is not down.
pub(super) fn down_since(node: &Node) -> Option<UnixTime> {
    let since = node.status.as_ref()?.since.as_ref().map(UnixTime::from)?;
    if node.is_down() { Some(since) } else { None }
}

/// Starts a failover if the volume's node is down and nothing forbids it. Otherwise records why not.
pub(super) fn start_automatic(
    pass: &mut Pass<'_>,
    volume: &mut Volume,
    max_loss: Duration,
    wakeup: &mut WakeupTime,
) {
    let Some(since) = pass.owner_of(volume).and_then(down_since) else { return };
    // Without a task to run, waiting for the node costs nothing, and loses no writes.
    let is_needed = sharing_services(pass, volume)
        .any(|service| service.replicas() != Some(0) || service.is_sleeping());
    if volume.operation.is_some() || !is_needed {
        return;
    }

    let checked = check_earlier_attempt(pass, volume, since, wakeup)
        .and_then(|()| check_automatic(pass, volume, since, max_loss, wakeup));
    let Some(standby) = volume.standby.as_deref_mut() else { return };
    let loss = match checked {
        Ok(loss) => loss,
        Err(obstacle) => {
            standby.error = format!("no automatic failover: {obstacle}");
            return;
        }
    };

    standby.error.clear();
    let node_id = standby.node_id.clone();
    let host = &volume.hostname;
    let reason = format!("node {host} is down; {}", describe_loss(volume, loss));
    volume.operation = Some(VolumeOperation {
        id: pass.new_id(),
        kind: VolumeOperationKind::Failover.into(),
        node_id,
        generation: volume.allocate_generation(),
        automatic: true,
        reason,
        started_at: Some(pass.now.into()),
        phase_changed_at: Some(pass.now.into()),
        ..VolumeOperation::default()
    });
}

/// Fails if a failover was canceled during this outage, or has failed recently.
fn check_earlier_attempt(
    pass: &Pass<'_>,
    volume: &Volume,
    down_since: UnixTime,
    wakeup: &mut WakeupTime,
) -> Result<(), Obstacle> {
    let last = volume.history.iter().rfind(|op| op.kind() == VolumeOperationKind::Failover);
    let Some(last) = last else { return Ok(()) };
    let ended_at = last.phase_changed_at.as_ref().map_or(UnixTime::EPOCH, UnixTime::from);
    let retry_at = timeout_start(pass, ended_at) + RETRY_DELAY;

    match last.phase() {
        // Otherwise the next pass would undo `volume cancel`. A later outage is a new decision.
        VolumePhase::Canceled if ended_at > down_since => Err(Obstacle::Canceled),
        VolumePhase::Failed if retry_at > pass.now => {
            wakeup.request_at(retry_at);
            Err(Obstacle::Failed { error: last.error.clone() })
        }
        _ => Ok(()),
    }
}

/// Returns the longest period of writes that a failover would lose. Fails if only a user may decide.
fn check_automatic(
    pass: &Pass<'_>,
    volume: &Volume,
    down_since: UnixTime,
    max_loss: Duration,
    wakeup: &mut WakeupTime,
) -> Result<Duration, Obstacle> {
    let standby = standby_copy(pass.view, volume)?;
    check_fencing(pass.view, volume)?;

    let node = pass.node(Id::new(&standby.node_id));
    if !node.is_some_and(|node| node.is_available() && standby::is_suitable(pass, volume, node)) {
        return Err(Obstacle::NodeUnsuitable { host: standby.hostname.clone() });
    }
    let owner = pass.owner_of(volume);
    // The user has announced that the node will be down, and will return with all writes.
    if owner.is_some_and(Node::is_in_maintenance) {
        return Err(Obstacle::Maintenance { host: volume.hostname.clone() });
    }
    check_unplanned(pass, volume, wakeup)?;
    if owner.is_some_and(Node::is_eviction_paused) {
        return Err(Obstacle::MassFailure);
    }
    if volume.has_up_to_date_standby() {
        return Ok(Duration::ZERO);
    }

    // Refreshes start only while the node is ready, so a later capture time means that the clock
    // has changed.
    let captured_at = standby.captured_at.as_ref().map_or(UnixTime::EPOCH, UnixTime::from);
    if captured_at > down_since {
        return Err(Obstacle::UnknownAge);
    }

    // A task on an isolated node keeps writing until its lease expires.
    let lease_end = down_since + lease::duration_at(pass.view.cluster(), down_since);
    let loss = lease_end.saturating_duration_since(captured_at);
    if loss > max_loss {
        let limit = duration::format(max_loss);
        return Err(Obstacle::ExceedsMaxLoss { loss: format_loss(loss), limit });
    }
    Ok(loss)
}

/// Fails if the failover would lose writes, although the volume's node is expected to return.
pub(super) fn check_unplanned(
    pass: &Pass<'_>,
    volume: &Volume,
    wakeup: &mut WakeupTime,
) -> Result<(), Obstacle> {
    let Some(absence) = planned_absence::find(pass, volume, wakeup) else { return Ok(()) };
    let host = volume.hostname.clone();
    Err(Obstacle::Planned { volume: volume.name().to_owned(), host, absence })
}

/// Describes the cost of a failover whose standby copy may lack the writes of the period `loss`.
pub fn describe_loss(volume: &Volume, loss: Duration) -> String {
    if volume.has_up_to_date_standby() {
        return "no writes are lost".to_owned();
    }
    format!("at most {} of writes are lost", format_loss(loss))
}

/// Formats an upper bound, so the value is rounded up to the next second.
fn format_loss(loss: Duration) -> String {
    duration::format(Duration::from_secs(loss.as_secs() + 1))
}

/// Returns whether the node with the current copy has become ready since `operation` started, so
/// that the failover would lose writes without need.
pub(super) fn has_returned(pass: &Pass<'_>, volume: &Volume, operation: &VolumeOperation) -> bool {
    let Some(owner) = pass.owner_of(volume).filter(|owner| owner.is_ready()) else { return false };
    let ready_since = owner.status.as_ref().and_then(|status| status.since).map(UnixTime::from);
    let is_recent = ready_since > operation.started_at.map(UnixTime::from);
    // A user can force a failover from a node that is ready or has an unusable copy. Neither counts
    // as a return.
    operation.automatic || (is_recent && unavailable_reason(pass.view, volume).is_none())
}

/// Returns the time at which the last lease of a writer on an unreachable node expires, if any.
fn last_lease_expiry(pass: &Pass<'_>, volume: &Volume) -> Option<UnixTime> {
    let tasks = pass.tasks_of_node(volume.node_id()?);
    let writers = tasks.filter(|task| may_write(pass.view, task, volume));
    writers.filter_map(|task| lease_expiry(pass, task)).max()
}

/// Returns whether the leases of all writers on an unreachable node have expired. The restart delay
/// of a singleton is not enough, because it holds back only the task of the same slot.
pub(super) fn is_fenced(pass: &Pass<'_>, volume: &Volume) -> bool {
    last_lease_expiry(pass, volume).is_none_or(|expiry| expiry <= pass.now)
}

/// Requests a pass for the time at which a failover in progress may be committed.
pub(super) fn wake_when_fenced(pass: &Pass<'_>, volume: &Volume, wakeup: &mut WakeupTime) {
    let kind = volume.operation.as_ref().map(VolumeOperation::kind);
    if kind == Some(VolumeOperationKind::Failover)
        && let Some(expiry) = last_lease_expiry(pass, volume)
        && expiry > pass.now
    {
        wakeup.request_at(expiry);
    }
}

/// Promotes the standby copy, and keeps the current one if it may have writes that no other has.
pub(super) fn commit(pass: &Pass<'_>, volume: &mut Volume, operation: &VolumeOperation) {
    let source = volume.standby.as_ref().map(|standby| CopyRef {
        node_id: standby.node_id.clone(),
        volume_id: volume.id.clone(),
        generation: standby.generation,
    });
    let previous_node_id = volume.node_id.clone();
    let is_lossy = !volume.has_up_to_date_standby();

    volume.retire_all_copies(pass.now);
    // Only the user can tell whether the lost writes matter, so that copy never expires.
    for copy in &mut volume.retained {
        let is_previous = copy.node_id == previous_node_id && copy.generation == volume.generation;
        copy.is_kept |= is_previous && is_lossy;
    }

    set_owner(pass, volume, operation.node_id());
    volume.generation = operation.generation;
    // Without a source, a new generation would start empty.
    volume.set_condition(if source.is_some() {
        VolumeCondition::New
    } else {
        VolumeCondition::Missing
    });
    volume.promoted_from = source;
}
