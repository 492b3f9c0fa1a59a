//! Moves that users request. Volumes that a task uses together move together.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_orchestrator::should_have_task;
use swarm_orchestrator::volume::users::{VolumeUsers, slot_claims, unbound_reason};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;
use swarm_scheduler::{NodeResources, matches_placement};

use super::{lookup, operation};
use crate::context::ControlContext;
use crate::in_use::bound_tasks;

/// Maximum number of volumes in one move. They change phases in one transaction.
const MAX_GROUP_SIZE: usize = 64;

/// Starts a move of the volume and of its [`companions`]. They share one operation ID.
pub async fn start(
    context: &ControlContext,
    request: MoveVolumeRequest,
) -> Result<VolumeOperationResponse, ApiError> {
    let operation_id = operation::new_id(context);
    context.write_idempotent(|tx| start_group(context, tx, &request, &operation_id)).await?;
    operation::respond(context, &operation_id, &request.volume)
}

fn start_group(
    context: &ControlContext,
    tx: &mut Transaction,
    request: &MoveVolumeRequest,
    operation_id: &str,
) -> Result<(), ApiError> {
    let view = tx.view().clone();
    let now = context.clock.now();

    let volume = lookup::managed_or_adopted(context, &view, &request.volume)?;
    let name = volume.name().to_owned();
    let destination = view.resolve::<Node>(&request.node)?;
    if volume.node_id == destination.id {
        let message = format!("volume {name} is already on node {}", destination.hostname());
        return Err(ApiError::Conflict(message));
    }

    let users = VolumeUsers::new(&view);
    let mut group = vec![volume];
    for companion in companions(&view, &users, &name)? {
        // A companion stays out of the move if it has no copy or is already on the destination. The
        // lookup checks that the caller may access the others.
        if companion.node_id().is_some_and(|current_node| current_node != destination.id()) {
            group.push(lookup::managed(context, &view, &companion.id)?);
        }
    }

    let operation = VolumeOperation {
        bandwidth_limit: request.bandwidth_limit,
        ..operation::new(operation_id, VolumeOperationKind::Move, destination.id(), now)
    };

    for member in group {
        // An error about a companion must explain why that volume is involved.
        let error_prefix = if member.name() == name {
            String::new()
        } else {
            format!("volume {} must move together with volume {name}", member.name())
        };

        let services = users.of(member.name());
        check_source(&view, &member, &services).map_err(|error| error.at(&error_prefix))?;
        check_destination(destination, &services).map_err(|error| error.at(&error_prefix))?;
        operation::start(tx, member, operation.clone(), now)
            .map_err(|error| error.at(&error_prefix))?;
    }
    Ok(())
}

/// Rejects a volume that is unavailable, or that would leave tasks behind on its node without their
/// data.
fn check_source(view: &View, volume: &Volume, services: &[&Service]) -> Result<(), ApiError> {
    let node = operation::copy_node(view, volume)?;
    let name = volume.name();

    for service in services {
        let runs_here = view
            .tasks_by_node(node.id())
            .any(|task| task.service_id == service.id && task.should_run());
        if runs_here && let Some(reason) = unbound_reason(view, service, name) {
            return Err(ApiError::Conflict(format!("volume {name} cannot move: {reason}")));
        }
    }
    Ok(())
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

/// Returns the reason that the node could not run a task of the service even if it had no other
/// tasks.
fn unmet_requirement(node: &Node, service: &Service) -> Option<String> {
    if service.is_global() {
        return None;
    }
    let spec = service.task_spec()?;

    let total = node.description.as_ref().and_then(|description| description.resources.as_ref());
    let mut empty_node = total.map(NodeResources::new).unwrap_or_default();
    let task = Task { spec: Some(spec.clone().into()), ..Task::default() };

    let problem = if !should_have_task(node, spec) {
        "does not satisfy the placement constraints"
    } else if !matches_placement(node, spec) {
        "does not match the platforms"
    } else if !empty_node.try_reserve(&task) {
        "has too few resources for the reservations"
    } else {
        return None;
    };
    Some(format!("{problem} of service {}", service.name()))
}

/// Returns the managed volumes that must be on the same node as the volume `name`, because they
/// share a slot or a task with it, directly or through another volume.
pub fn companions<'v>(
    view: &'v View,
    users: &VolumeUsers<'v>,
    name: &str,
) -> Result<Vec<&'v Volume>, ApiError> {
    let mut seen = BTreeSet::from([name.to_owned()]);
    let mut pending = vec![name.to_owned()];
    let mut found = Vec::new();

    while let Some(current) = pending.pop() {
        for other in used_together(view, users, &current) {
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

/// Returns the names of the volumes that share a slot or a running task with the volume `name`.
/// The result may contain duplicates and `name` itself.
fn used_together(view: &View, users: &VolumeUsers<'_>, name: &str) -> Vec<String> {
    let mut names = Vec::new();

    for service in users.of(name) {
        for claims in slot_claims(view, service, name) {
            names.extend(claims.into_iter().map(|claim| claim.name));
        }
    }

    if let Some(volume) = view.by_name::<Volume>(name) {
        for task in bound_tasks(view, volume) {
            names.extend(task.volumes.iter().map(|binding| binding.name.clone()));
        }
    }
    names
}
