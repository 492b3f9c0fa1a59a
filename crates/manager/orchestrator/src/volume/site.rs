//! The node on which a task's volumes require it to run.

use swarm_api::object::Stored;
use swarm_api::time::to_nanos;
use swarm_api::{
    NodeAvailability, Service, Task, TaskSpec, Volume, VolumeOperation, VolumeOperationKind,
    VolumePhase, VolumeStage,
};
use swarm_scheduler::matches_placement;

use super::retry::resume_deadline;
use super::{hostname, unavailable_reason};
use crate::pass::Pass;
use crate::slot::bound_copy::{is_live, mounted_names, next_copy, replacing_operation};
use crate::slot::siblings;

/// Placement requirement of a task's volumes.
#[derive(Debug, PartialEq)]
pub(crate) enum Site {
    /// None of the volumes has a copy yet.
    Anywhere,
    /// The task must run on this node.
    Node(String),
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
    let mut nodes = volumes.iter().map(|volume| next_copy(volume).0).filter(|id| !id.is_empty());
    let Some(node_id) = nodes.next() else { return Site::Anywhere };
    let is_one_node = nodes.all(|other| other == node_id);
    match volumes.iter().find_map(|volume| Some((volume, replacing_operation(volume)?))) {
        Some(_) if is_one_node => Site::Node(node_id.to_owned()),
        Some((volume, operation)) => Site::Unavailable(waiting_message(volume, operation)),
        None => match move_cause(pass, spec, volumes) {
            Some(cause) => Site::AnotherNode(cause),
            None => Site::Node(node_id.to_owned()),
        },
    }
}

/// Returns the reason that a task with `spec` cannot run where the current copies of `volumes` are.
pub(super) fn move_cause(pass: &Pass<'_>, spec: &TaskSpec, volumes: &[&Volume]) -> Option<String> {
    let mut placed = volumes.iter().filter(|volume| !volume.node_id.is_empty());
    let first = placed.next()?;
    if let Some(other) = placed.find(|other| other.node_id != first.node_id) {
        return Some(format!(
            "volumes {} and {} are on different nodes",
            first.name(),
            other.name()
        ));
    }
    let owner = pass.node(&first.node_id)?;
    if owner.availability() == NodeAvailability::Drain {
        return Some(format!("node {} is draining", owner.hostname()));
    }
    let is_excluded = !matches_placement(owner, spec);
    is_excluded.then(|| format!("node {} does not satisfy the task's placement", owner.hostname()))
}

/// Returns the pending message of a task that waits for `operation` to end.
pub(super) fn waiting_message(volume: &Volume, operation: &VolumeOperation) -> String {
    format!("waiting for the {} of volume {}", operation.kind().noun(), volume.name())
}

/// Returns a pending message if the task could be assigned to a copy that an operation has fenced.
pub(crate) fn fence_reason(pass: &Pass<'_>, service: &Service, task: &Task) -> Option<String> {
    mounted_names(service, task).find_map(|name| {
        let volume = pass.volume_by_name(&name)?;
        let operation = volume.operation.as_ref()?;
        let may_use_copy = task.node_id.is_empty() || task.node_id == volume.node_id;
        let is_fenced = operation.phase() == VolumePhase::Finalizing && may_use_copy;
        is_fenced.then(|| waiting_message(volume, operation))
    })
}

/// Returns the paused or draining node on which the task restarts because an operation stopped its predecessor without
/// moving the volume. Otherwise a backup or a failed move would leave the slot without a running task.
pub(crate) fn resume_node(
    pass: &Pass<'_>,
    service: &Service,
    task: &Task,
    volumes: &[&Volume],
) -> Option<String> {
    let owner = pass.node(&volumes.first()?.node_id)?;
    let is_usable = |volume: &&Volume| {
        volume.node_id == owner.id
            && replacing_operation(volume).is_none()
            && unavailable_reason(pass.view, volume).is_none()
    };
    // A drain would immediately stop a job task or a task that waits for its restart delay.
    let is_delayed = task.start_after.as_ref().is_some_and(|time| to_nanos(time) > pass.now);
    let should_resume = owner.availability() != NodeAvailability::Active
        && !service.is_job()
        && !is_delayed
        && volumes.iter().all(is_usable)
        && volumes.iter().any(|volume| resume_deadline(volume, pass.now).is_some())
        && task.spec.as_deref().is_some_and(|spec| matches_placement(owner, spec))
        && !siblings(pass, task).any(is_live);
    should_resume.then(|| owner.id.clone())
}

/// Returns the node on which the task can run with the current copies of `volumes` while a move or restore is still
/// copying data. Once the data has been copied, the commit is imminent and the task waits for it instead.
pub(super) fn restart_node(pass: &Pass<'_>, task: &Task, volumes: &[&Volume]) -> Option<String> {
    let owner = pass.node(&volumes.first()?.node_id)?;
    let is_copying = |op: &VolumeOperation| {
        op.phase() == VolumePhase::Preparing && op.stage() == VolumeStage::Working
    };
    let is_usable = |volume: &&Volume| {
        volume.node_id == owner.id && unavailable_reason(pass.view, volume).is_none()
    };
    let can_restart = volumes.iter().any(|v| replacing_operation(v).is_some_and(is_copying))
        && volumes.iter().all(is_usable)
        && owner.is_available()
        && task.spec.as_deref().is_some_and(|spec| matches_placement(owner, spec));
    can_restart.then(|| owner.id.clone())
}

/// Returns the [`restart_node`] of a pending task that the restart policy created. Other tasks wait for the new copy.
pub(crate) fn pending_restart_node(
    pass: &Pass<'_>,
    task: &Task,
    volumes: &[&Volume],
) -> Option<String> {
    let node_id = restart_node(pass, task, volumes)?;
    let is_restart = task.start_after.is_some()
        && !siblings(pass, task).any(|other| is_live(other) && other.occupies_node());
    is_restart.then_some(node_id)
}

/// Describes where the task's volumes are, such as `volume db is on node w1`.
pub(crate) fn describe(pass: &Pass<'_>, volumes: &[&Volume]) -> String {
    let Some(volume) = volumes.iter().find(|volume| !next_copy(volume).0.is_empty()) else {
        return "the task's volumes have no node".to_owned();
    };
    let (name, host) = (volume.name(), hostname(pass, next_copy(volume).0));
    match replacing_operation(volume).map(VolumeOperation::kind) {
        Some(VolumeOperationKind::Move) => format!("volume {name} is moving to node {host}"),
        Some(_) => format!("volume {name} is being restored on node {host}"),
        None => format!("volume {name} is on node {host}"),
    }
}
