//! Connects individual running tasks to attachable networks and disconnects them, for debugging or temporary access. The
//! task's node applies the change. Replacement tasks are not connected; add the network to the service spec for that.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_orchestrator::NetworkConnector;
use swarm_raft_store::View;
use swarm_rpc::prelude::*;

use super::find;
use crate::context::ControlContext;
use crate::network;
use crate::operator::dns_scope;

pub async fn connect(
    context: &ControlContext,
    request: ConnectTaskRequest,
) -> Result<ConnectTaskResponse, ApiError> {
    for alias in &request.aliases {
        let valid = alias.split('.').try_for_each(name::validate_service);
        valid.map_err(|error| ApiError::Invalid(format!("alias {alias}: {error}")))?;
    }
    let view = context.view().await?;
    // Reading all tasks would block the runtime.
    let connector = tokio::task::spawn_blocking(move || NetworkConnector::new(&view)).await;
    let mut connector = connector.map_err(|e| ApiError::Internal(format!("addresses: {e}")))?;
    let commit = context.write_idempotent(|tx| {
        let view = tx.view().clone();
        let task = find::task(&view, &request.task)?;
        let network = resolve_attachable(&view, &request.network, task)?;
        let attachment = NetworkAttachment {
            network_id: network.id.clone(),
            dynamic: true,
            aliases: request.aliases.clone(),
            ..NetworkAttachment::default()
        };
        let mut connected =
            connector.connect(&view, task, attachment).map_err(ApiError::Conflict)?;
        if let Some(network) = connected.network {
            tx.update(network)?;
        }
        if let Some(node) = connected.node {
            tx.update(node)?;
        }
        dns_scope::restrict_task(context.client.as_ref(), tx, &mut connected.task)?;
        let task_id = connected.task.id.clone();
        tx.update(connected.task)?;
        Ok((task_id, network.id.clone()))
    });
    let (task, network_id) =
        load_result(context, commit.await?, (&request.task, &request.network))?;
    Ok(ConnectTaskResponse { task: Some(task), network_id })
}

pub async fn disconnect(
    context: &ControlContext,
    request: DisconnectTaskRequest,
) -> Result<DisconnectTaskResponse, ApiError> {
    let commit = context.write_idempotent(|tx| {
        let mut task = find::task(tx.view(), &request.task)?.clone();
        let network = tx.view().resolve::<Network>(&request.network)?.clone();
        let (name, task_name) = (network.name(), task.slot_name());
        let attached = task.networks.iter_mut().find(|a| a.network_id == network.id);
        match attached {
            None => {
                let message = format!("task {task_name} is not connected to network {name}");
                return Err(ApiError::NotFound(message));
            }
            Some(attachment) if !attachment.dynamic => {
                let service = task.service_name();
                return Err(ApiError::Conflict(format!(
                    "task {task_name} is attached to network {name} by its service: detach it with \
                     'swarmctl service update --network-rm {name} {service}'"
                )));
            }
            Some(attachment) => attachment.detaching = true,
        }
        tx.update(task.clone())?;
        Ok((task.id, network.id))
    });
    let (task, network_id) =
        load_result(context, commit.await?, (&request.task, &request.network))?;
    Ok(DisconnectTaskResponse { task: Some(task), network_id })
}

/// Returns the updated task and the network ID, even if an earlier attempt of the request committed the change.
fn load_result(
    context: &ControlContext,
    committed: Option<(String, String)>,
    (task, network): (&str, &str),
) -> Result<(Task, String), ApiError> {
    match committed {
        Some((task_id, network_id)) => Ok((context.read_back(&task_id)?, network_id)),
        None => {
            let view = context.store.view();
            Ok((find::task(&view, task)?.clone(), view.resolve::<Network>(network)?.id.clone()))
        }
    }
}

/// Resolves the network and checks that the task can connect to it.
fn resolve_attachable<'v>(
    view: &'v View,
    reference: &str,
    task: &Task,
) -> Result<&'v Network, ApiError> {
    let task_name = task.slot_name();
    let conflict = |message: String| Err(ApiError::Conflict(message));
    if task.state() != TaskState::Running || !task.should_run() {
        let state = task.state().as_str_name().to_lowercase();
        return conflict(format!("task {task_name} is not running ({state})"));
    }
    let spec_networks = task.spec.as_ref().map_or(&[][..], |spec_networks| &spec_networks.networks);
    if let Some(exclusive) =
        spec_networks.iter().find(|n| matches!(n.target.as_str(), "host" | "none"))
    {
        let network = &exclusive.target;
        return conflict(format!(
            "task {task_name} uses network {network}, which cannot be combined with other networks"
        ));
    }
    let access = task.container().and_then(|container| container.host_access.as_ref());
    if let Some(service) = access.map(|a| &a.network_service).filter(|name| !name.is_empty()) {
        return conflict(format!("task {task_name} uses the network of service {service}"));
    }
    if name::is_predefined_network(reference) {
        return conflict(format!("a task cannot be connected to the {reference} network"));
    }
    let network = view.resolve::<Network>(reference)?;
    let name = network.name();
    let is_attachable = network.spec.as_ref().is_some_and(|spec| spec.attachable);
    if network.is_ingress() || network.driver().is_lan() || network.is_configured_per_node() {
        return conflict(format!(
            "only services can attach to network {name}, not individual tasks"
        ));
    }
    // Bridge networks are open to every container on the node.
    if !is_attachable && network.driver() == Driver::Overlay {
        return conflict(format!(
            "network {name} not manually attachable: it was created without --attachable"
        ));
    }
    match task.networks.iter().find(|a| a.network_id == network.id) {
        None => {}
        Some(attachment) if attachment.detaching => {
            return conflict(format!(
                "task {task_name} is still disconnecting from network {name}: try again"
            ));
        }
        Some(_) => {
            return Err(ApiError::AlreadyExists(format!(
                "task {task_name} is already connected to network {name}"
            )));
        }
    }
    let attached = task.networks.iter().filter_map(|a| view.get::<Network>(&a.network_id));
    match network::find_overlap(network, attached) {
        None => Ok(network),
        Some((other, subnet, other_subnet)) => conflict(format!(
            "task {task_name} cannot connect to both network {name} and network {}: subnets \
             {subnet} and {other_subnet} overlap",
            other.name()
        )),
    }
}
