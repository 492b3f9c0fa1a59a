//! Moves that users request. Volumes that a task uses together move together.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_orchestrator::should_have_task;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;
use swarm_scheduler::{NodeResources, matches_placement};

use super::users::{VolumeUsers, slot_claims, unbound_reason};
use super::{lookup, operation};
use crate::context::ControlContext;
use crate::in_use::bound_tasks;

/// Maximum number of volumes in one move. They change phases in one transaction.
const MAX_GROUP_SIZE: usize = 64;

pub async fn start(
    context: &ControlContext,
    request: MoveVolumeRequest,
) -> Result<VolumeOperationResponse, ApiError> {
    let id = operation::new_id(context);
    context.write_idempotent(|tx| start_group(context, tx, &request, &id)).await?;
    operation::respond(context, &id, &request.volume)
}

fn start_group(
    context: &ControlContext,
    tx: &mut Transaction,
    request: &MoveVolumeRequest,
    id: &str,
) -> Result<(), ApiError> {
    let (view, now) = (tx.view().clone(), context.clock.now_nanos());
    let volume = lookup::managed_or_adopted(context, &view, &request.volume)?;
    let (name, node) = (volume.name().to_owned(), view.resolve::<Node>(&request.node)?);
    if volume.node_id == node.id {
        let message = format!("volume {name} is already on node {}", node.hostname());
        return Err(ApiError::Conflict(message));
    }
    let users = VolumeUsers::new(&view);
    let mut group = vec![volume];
    for other in companions(&view, &users, &name)? {
        if !other.node_id.is_empty() && other.node_id != node.id {
            group.push(lookup::managed(context, &view, &other.id)?);
        }
    }
    let operation = VolumeOperation {
        bandwidth_limit: request.bandwidth_limit,
        ..operation::new(id, VolumeOperationKind::Move, &node.id, now)
    };
    for member in group {
        let at_member = match member.name() {
            member if member == name => String::new(),
            member => format!("volume {member} must move together with volume {name}"),
        };
        let services = users.of(member.name());
        check_source(&view, &member, &services)
            .and_then(|()| check_destination(node, &services))
            .and_then(|()| operation::start(tx, member, operation.clone(), now))
            .map_err(|error| error.at(&at_member))?;
    }
    Ok(())
}

/// Rejects a volume that is unavailable, or that would leave tasks behind on its node without their data.
fn check_source(view: &View, volume: &Volume, services: &[&Service]) -> Result<(), ApiError> {
    let (node, name) = (operation::copy_node(view, volume)?, volume.name());
    let runs_here = |service: &&&Service| {
        view.tasks_by_node(&node.id).any(|task| task.service_id == service.id && task.should_run())
    };
    match services.iter().filter(runs_here).find_map(|s| unbound_reason(view, s, name)) {
        Some(reason) => Err(ApiError::Conflict(format!("volume {name} cannot move: {reason}"))),
        None => Ok(()),
    }
}

/// Rejects a node that cannot receive a volume or cannot run the volume's `services`.
pub fn check_destination(node: &Node, services: &[&Service]) -> Result<(), ApiError> {
    let problem = if !node.is_ready() {
        "is not ready".to_owned()
    } else if !node.is_available() {
        "is paused or draining".to_owned()
    } else if node.full_disk().is_some() {
        "is out of disk space".to_owned()
    } else if let Some(problem) = services.iter().find_map(|s| unmet_requirement(node, s)) {
        problem
    } else {
        return Ok(());
    };
    Err(ApiError::Conflict(format!("node {} {problem}", node.hostname())))
}

/// Returns the reason that the node could not run a task of the service even if it had no other tasks.
fn unmet_requirement(node: &Node, service: &Service) -> Option<String> {
    let spec = service.task_spec().filter(|_| !service.is_global())?;
    let total = node.description.as_ref().and_then(|d| d.resources.as_ref());
    let task = Task { spec: Some(spec.clone().into()), ..Task::default() };
    let problem = if !should_have_task(node, spec) {
        "does not satisfy the placement constraints"
    } else if !matches_placement(node, spec) {
        "does not match the platforms"
    } else if !total.map(NodeResources::new).unwrap_or_default().try_reserve(&task) {
        "has too few resources for the reservations"
    } else {
        return None;
    };
    Some(format!("{problem} of service {}", service.name()))
}

/// Returns the managed volumes that must be on the same node as the volume `name`, because they share a slot or a task with
/// it, directly or through another volume.
pub fn companions<'v>(
    view: &'v View,
    users: &VolumeUsers<'v>,
    name: &str,
) -> Result<Vec<&'v Volume>, ApiError> {
    let (mut seen, mut pending) = (BTreeSet::from([name.to_owned()]), vec![name.to_owned()]);
    let mut found = Vec::new();
    while let Some(next) = pending.pop() {
        let slots = users.of(&next).into_iter().flat_map(|s| slot_claims(view, s, &next));
        let tasks = view.by_name::<Volume>(&next).into_iter().flat_map(|v| bound_tasks(view, v));
        let bound = tasks.flat_map(|task| &task.volumes).map(|binding| binding.name.clone());
        for other in slots.flatten().map(|claim| claim.name).chain(bound) {
            if let Some(volume) = view.by_name::<Volume>(&other)
                && seen.insert(other.clone())
            {
                found.push(volume);
                pending.push(other);
            }
        }
        if seen.len() > MAX_GROUP_SIZE {
            return Err(ApiError::Conflict(format!(
                "volume {name} shares tasks with too many volumes: at most {MAX_GROUP_SIZE} can \
                 move together"
            )));
        }
    }
    Ok(found)
}
