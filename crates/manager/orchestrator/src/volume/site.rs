//! The node on which a task's volumes require it to run.
//!
//! [`find_site`] gives the general answer. Two exceptions keep a slot running on the current copy:
//!
//! - [`restart_node`]: a task exits *during* a move or restore, and its replacement does not wait
//!   for the data to be copied.
//! - [`resume_node`]: an operation that stopped a task has just *ended*, and the replacement may
//!   run on the owner although that node is paused or draining.

use swarm_api::id::IdBuf;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{
    Node, NodeAvailability, Service, Task, TaskSpec, Volume, VolumeOperation, VolumeOperationKind,
    VolumePhase, VolumeStage,
};
use swarm_scheduler::matches_placement;

use super::retry::resume_deadline;
use super::{anonymous, hostname, unavailable_reason};
use crate::pass::Pass;
use crate::slot::bound_copy::{is_live, mounted_names, next_node, replacing_operation};
use crate::slot::siblings;

/// Placement requirement of a task's volumes.
#[derive(Debug, PartialEq)]
pub(crate) enum Site {
    /// None of the volumes has a copy yet.
    Anywhere,
    /// The task must run on this node.
    Node(IdBuf<Node>),
    /// The volumes must move, for this reason.
    AnotherNode(String),
    /// The task cannot be placed, for this reason.
    Unavailable(String),
}

/// Returns where a task with `spec` that is bound to `volumes` can run.
pub(crate) fn find_site(pass: &Pass<'_>, spec: &TaskSpec, volumes: &[&Volume]) -> Site {
    let mut stationary = volumes.iter().filter(|volume| replacing_operation(volume).is_none());
    if let Some(reason) = stationary.find_map(|volume| unavailable_reason(pass.view, volume)) {
        return Site::Unavailable(reason);
    }

    let mut nodes = volumes.iter().filter_map(|volume| next_node(volume));
    let Some(node_id) = nodes.next() else { return Site::Anywhere };
    let is_one_node = nodes.all(|other| other == node_id);

    // While a volume is being moved or restored, no other move can start. The task runs where the
    // new copy will be, unless its other volumes are on a different node.
    for volume in volumes {
        let Some(operation) = replacing_operation(volume) else { continue };
        return if is_one_node {
            Site::Node(node_id.to_owned())
        } else {
            Site::Unavailable(waiting_message(volume, operation))
        };
    }

    match move_cause(pass, spec, volumes) {
        Some(cause) => Site::AnotherNode(cause),
        None => Site::Node(node_id.to_owned()),
    }
}

/// Returns the reason that a task with `spec` cannot run where the current copies of `volumes` are.
pub(super) fn move_cause(pass: &Pass<'_>, spec: &TaskSpec, volumes: &[&Volume]) -> Option<String> {
    let mut placed = volumes.iter().filter(|volume| volume.node_id().is_some());
    let first = placed.next()?;
    if let Some(other) = placed.find(|other| other.node_id != first.node_id) {
        return Some(format!(
            "volumes {} and {} are on different nodes",
            first.name(),
            other.name()
        ));
    }

    let owner = pass.owner_of(first)?;
    if owner.availability() == NodeAvailability::Drain && !owner.is_in_maintenance() {
        return Some(format!("node {} is draining", owner.hostname()));
    }
    if !matches_placement(owner, spec) {
        return Some(format!("node {} does not satisfy the task's placement", owner.hostname()));
    }

    None
}

/// Returns whether a drain of the node stops the service's tasks without moving their volumes.
///
/// Apart from maintenance, that is the case if the limit of replicas per node leaves them no
/// destination, as for three members of etcd on three nodes. No move could ever start, and the other
/// replicas keep serving.
pub(crate) fn keeps_volumes(pass: &Pass<'_>, service: &Service, node: &Node) -> bool {
    node.is_in_maintenance()
        || (node.availability() == NodeAvailability::Drain && are_other_nodes_full(pass, service))
}

/// Returns whether the service can run on some nodes, all of which have its limit of replicas.
fn are_other_nodes_full(pass: &Pass<'_>, service: &Service) -> bool {
    let Some(spec) = service.task_spec() else { return false };
    let limit = spec.placement.as_ref().map_or(0, |placement| placement.max_replicas);
    if limit == 0 {
        return false;
    }

    let is_full = |node: &Node| {
        let tasks = pass.tasks_of_node(node.id()).filter(|task| task.service_id == service.id);
        tasks.filter(|task| is_live(task)).count() as u64 >= limit
    };
    let mut candidates =
        pass.all_nodes().filter(|node| node.is_available() && matches_placement(node, spec));
    candidates.next().is_some_and(is_full) && candidates.all(is_full)
}

/// Returns the pending message of a task that waits for `operation` to end.
pub(super) fn waiting_message(volume: &Volume, operation: &VolumeOperation) -> String {
    format!("waiting for the {} of volume {}", operation.kind().noun(), volume.name())
}

/// Returns a pending message if the task could be assigned to a copy that is fenced, which means
/// that an operation is finalizing and needs it to stay unused.
pub(crate) fn fence_reason(pass: &Pass<'_>, service: &Service, task: &Task) -> Option<String> {
    let named = mounted_names(service, task).filter_map(|name| pass.volume_by_name(&name));
    for volume in named.chain(anonymous::of_replica(pass, task)) {
        let Some(operation) = &volume.operation else { continue };

        // A global task that is preassigned to another node never mounts the fenced copy.
        let may_use_copy = task.node_id().is_none() || task.node_id == volume.node_id;
        if operation.phase() == VolumePhase::Finalizing && may_use_copy {
            return Some(waiting_message(volume, operation));
        }
    }
    None
}

/// Returns the paused or draining node on which the task restarts because an operation stopped its
/// predecessor without moving the volume. Otherwise a backup or a failed move would leave the slot
/// without a running task.
pub(crate) fn resume_node(
    pass: &Pass<'_>,
    service: &Service,
    task: &Task,
    volumes: &[&Volume],
) -> Option<IdBuf<Node>> {
    let owner = common_owner(pass, task, volumes)?;
    if owner.availability() == NodeAvailability::Active || keeps_volumes(pass, service, owner) {
        return None;
    }

    // A drain would immediately stop a job task or a task that waits for its restart delay.
    let is_delayed = task.start_after.as_ref().is_some_and(|time| UnixTime::from(time) > pass.now);
    if service.is_job() || is_delayed {
        return None;
    }

    let has_operation_just_ended = volumes.iter().all(|v| replacing_operation(v).is_none())
        && volumes.iter().any(|volume| resume_deadline(volume, pass.now).is_some());
    let should_resume = has_operation_just_ended && !siblings(pass, task).any(is_live);
    if should_resume { Some(owner.id().to_owned()) } else { None }
}

/// Returns the node on which the task can run with the current copies of `volumes` while a move or
/// restore is still copying data. Once the data has been copied, the commit is imminent and the
/// task waits for it instead.
pub(super) fn restart_node(
    pass: &Pass<'_>,
    task: &Task,
    volumes: &[&Volume],
) -> Option<IdBuf<Node>> {
    let is_copying = volumes
        .iter()
        .filter_map(|volume| replacing_operation(volume))
        .any(|op| op.phase() == VolumePhase::Preparing && op.stage() == VolumeStage::Working);
    if !is_copying {
        return None;
    }

    let owner = common_owner(pass, task, volumes)?;
    if owner.is_available() { Some(owner.id().to_owned()) } else { None }
}

/// Returns the node with the current copies of all `volumes`, if they are available and the
/// task's placement allows that node.
fn common_owner<'d>(pass: &'d Pass<'_>, task: &Task, volumes: &[&Volume]) -> Option<&'d Node> {
    let owner = pass.owner_of(volumes.first()?)?;
    let has_all_copies = volumes.iter().all(|volume| {
        volume.node_id == owner.id && unavailable_reason(pass.view, volume).is_none()
    });
    let is_allowed = task.spec.as_deref().is_some_and(|spec| matches_placement(owner, spec));
    if has_all_copies && is_allowed { Some(owner) } else { None }
}

/// Returns the [`restart_node`] of a pending task that the restart policy created. Other tasks wait
/// for the new copy.
pub(crate) fn pending_restart_node(
    pass: &Pass<'_>,
    task: &Task,
    volumes: &[&Volume],
) -> Option<IdBuf<Node>> {
    let node_id = restart_node(pass, task, volumes)?;
    // The restart policy sets a start time, and creates a task only if the slot has no live one.
    let is_restart = task.start_after.is_some()
        && !siblings(pass, task).any(|other| is_live(other) && other.occupies_node());
    if is_restart { Some(node_id) } else { None }
}

/// Describes where the task's volumes are, such as `volume db is on node w1`.
pub(crate) fn describe(pass: &Pass<'_>, volumes: &[&Volume]) -> String {
    let Some((volume, node_id)) = volumes.iter().find_map(|v| Some((v, next_node(v)?))) else {
        return "the task's volumes have no node".to_owned();
    };

    let name = volume.name();
    let host = hostname(pass, node_id);
    match replacing_operation(volume).map(VolumeOperation::kind) {
        Some(VolumeOperationKind::Move) => format!("volume {name} is moving to node {host}"),
        Some(VolumeOperationKind::Failover) => {
            format!("volume {name} is failing over to node {host}")
        }
        Some(_) => format!("volume {name} is being restored on node {host}"),
        None if pass.node(node_id).is_some_and(Node::is_in_maintenance) => {
            format!("volume {name} is on node {host}, which is drained for maintenance")
        }
        None => format!("volume {name} is on node {host}"),
    }
}
