//! Connects individual running tasks to attachable networks and disconnects them, for debugging or
//! temporary access. The task's node applies the change. Replacement tasks are not connected; add
//! the network to the service spec for that.

use swarm_access::error::ApiError;
use swarm_api::id::IdBuf;
use swarm_api::object::Stored;
use swarm_orchestrator::NetworkConnector;
use swarm_raft_store::View;
use swarm_rpc::prelude::*;

use super::find;
use crate::context::ControlContext;
use crate::network;

/// Connects a running task to a network, and allocates its address there.
pub async fn connect(
    context: &ControlContext,
    request: ConnectTaskRequest,
) -> Result<ConnectTaskResponse, ApiError> {
    for alias in &request.aliases {
        for label in alias.split('.') {
            name::validate_service(label)
                .map_err(|error| ApiError::Invalid(format!("alias {alias}: {error}")))?;
        }
    }

    let view = context.view().await?;
    // Building the address allocator reads all tasks, which would block the runtime.
    let mut connector = tokio::task::spawn_blocking(move || NetworkConnector::new(&view))
        .await
        .map_err(|error| ApiError::Internal(format!("addresses: {error}")))?;

    let transaction = context.write_idempotent(|tx| {
        let view = tx.view().clone();
        let task = find::task(&view, &request.task)?;
        let network = resolve_attachable(&view, &request.network, task)?;
        let attachment = NetworkAttachment {
            network_id: network.id.clone(),
            dynamic: true,
            aliases: request.aliases.clone(),
            ..NetworkAttachment::default()
        };

        let mut connected = connector
            .connect(&view, task, attachment)
            .map_err(|error| ApiError::Conflict(error.to_string()))?;

        // Allocating the address can also change the network and the node.
        if let Some(network) = connected.network {
            tx.update(network)?;
        }
        if let Some(node) = connected.node {
            tx.update(node)?;
        }

        // The task can be older than the stack's policy. Its new aliases must remain private to the
        // stack even after its service is removed.
        let service = view.get::<Service>(task.service_id());
        connected.task.restricted |= service.is_some_and(Service::is_restricted);

        let task_id = connected.task.id().to_owned();
        tx.update(connected.task)?;
        Ok(Written { task_id, network_id: network.id.clone() })
    });

    let (task, network_id) =
        load_result(context, transaction.await?, &request.task, &request.network)?;
    Ok(ConnectTaskResponse { task: Some(task), network_id })
}

/// Marks an attachment that [`connect`] has added as detaching. The task's node then removes it.
pub async fn disconnect(
    context: &ControlContext,
    request: DisconnectTaskRequest,
) -> Result<DisconnectTaskResponse, ApiError> {
    let transaction = context.write_idempotent(|tx| {
        let mut task = find::task(tx.view(), &request.task)?.clone();
        let network = tx.view().resolve::<Network>(&request.network)?.clone();
        let name = network.name();
        let task_name = task.slot_name();

        let attached =
            task.networks.iter_mut().find(|attachment| attachment.network_id == network.id);
        match attached {
            None => {
                let message = format!("task {task_name} is not connected to network {name}");
                return Err(ApiError::NotFound(message));
            }
            Some(attachment) if !attachment.dynamic || network.is_ingress() => {
                let service = task.service_name();
                return Err(ApiError::Conflict(format!(
                    "task {task_name} is attached to network {name} by its service: detach it with \
                     'swarmctl service update --network-rm {name} {service}'"
                )));
            }
            Some(attachment) => attachment.detaching = true,
        }
        tx.update(task.clone())?;
        Ok(Written { task_id: task.id().to_owned(), network_id: network.id })
    });

    let (task, network_id) =
        load_result(context, transaction.await?, &request.task, &request.network)?;
    Ok(DisconnectTaskResponse { task: Some(task), network_id })
}

/// The task that a transaction has changed, and the network concerned.
struct Written {
    task_id: IdBuf<Task>,
    network_id: String,
}

/// Returns the updated task and the network ID. `written` is `None` if an earlier attempt of the
/// request committed the change, in which case the references are resolved again.
fn load_result(
    context: &ControlContext,
    written: Option<Written>,
    task_reference: &str,
    network_reference: &str,
) -> Result<(Task, String), ApiError> {
    if let Some(Written { task_id, network_id }) = written {
        return Ok((context.read_back(&task_id)?, network_id));
    }

    let view = context.store.view();
    let task = find::task(&view, task_reference)?;
    let network = view.resolve::<Network>(network_reference)?;
    Ok((task.clone(), network.id.clone()))
}

/// Resolves the network and checks that the task can connect to it.
fn resolve_attachable<'v>(
    view: &'v View,
    reference: &str,
    task: &Task,
) -> Result<&'v Network, ApiError> {
    check_can_connect(task)?;
    if name::is_predefined_network(reference) {
        return Err(ApiError::Conflict(format!(
            "a task cannot be connected to the {reference} network"
        )));
    }

    let network = view.resolve::<Network>(reference)?;
    let name = network.name();
    if network.is_ingress() || network.driver().is_lan() || network.is_configured_per_node() {
        return Err(ApiError::Conflict(format!(
            "only services can attach to network {name}, not individual tasks"
        )));
    }

    // Bridge networks are open to every container on the node.
    let is_attachable = network.spec.as_ref().is_some_and(|spec| spec.attachable);
    if !is_attachable && network.driver() == Driver::Overlay {
        return Err(ApiError::Conflict(format!(
            "network {name} not manually attachable: it was created without --attachable"
        )));
    }

    let task_name = task.slot_name();
    if let Some(existing) = task.networks.iter().find(|existing| existing.network_id == network.id)
    {
        if existing.detaching {
            return Err(ApiError::Conflict(format!(
                "task {task_name} is still disconnecting from network {name}: try again"
            )));
        }
        return Err(ApiError::AlreadyExists(format!(
            "task {task_name} is already connected to network {name}"
        )));
    }

    let attached =
        task.networks.iter().filter_map(|existing| view.get::<Network>(existing.network_id()));
    if let Some((other, subnet, other_subnet)) = network::find_overlap(network, attached) {
        return Err(ApiError::Conflict(format!(
            "task {task_name} cannot connect to both network {name} and network {}: subnets \
             {subnet} and {other_subnet} overlap",
            other.name()
        )));
    }
    Ok(network)
}

/// Rejects a task that is not running, or whose network mode excludes further networks.
fn check_can_connect(task: &Task) -> Result<(), ApiError> {
    let task_name = task.slot_name();
    if task.state() != TaskState::Running || !task.should_run() {
        let state = task.state().as_str_name().to_lowercase();
        return Err(ApiError::Conflict(format!("task {task_name} is not running ({state})")));
    }

    let mut targets =
        task.spec.iter().flat_map(|spec| &spec.networks).map(|config| config.target.as_str());
    if let Some(network) = targets.find(|target| matches!(*target, "host" | "none")) {
        return Err(ApiError::Conflict(format!(
            "task {task_name} uses network {network}, which cannot be combined with other networks"
        )));
    }

    if let Some(access) = task.container().and_then(|container| container.host_access.as_ref())
        && !access.network_service.is_empty()
    {
        let service = &access.network_service;
        return Err(ApiError::Conflict(format!(
            "task {task_name} uses the network of service {service}"
        )));
    }
    Ok(())
}
