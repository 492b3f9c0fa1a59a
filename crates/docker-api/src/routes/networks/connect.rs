//! Connects containers to networks and disconnects them. Task containers must be running;
//! standalone containers can be in any state.

use std::time::Duration;

use axum::http::StatusCode;
use swarm_api::name::is_predefined_network;
use swarm_api::object::Stored;
use swarm_api::{Network, TASK_LABEL, Task};
use swarm_client::call;
use swarm_engine::{Owner, Phase};
use swarm_rpc::{ConnectTaskRequest, DisconnectTaskRequest, GetTaskRequest};
use swarm_standalone::host_config::Endpoint;
use tokio::time::{Instant, sleep};

use crate::api::Api;
use crate::audit::AuditHandle;
use crate::container_spec::parse_endpoint;
use crate::error::{Error, Result};
use crate::events::network_event;
use crate::fields::Fields;
use crate::routes::containers::find;

/// Timeout for the node to apply a change. This usually takes milliseconds, unless the node is
/// waiting for a network that fails to start.
const APPLY_TIMEOUT: Duration = Duration::from_secs(40);
/// Interval for polling the task.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Handles `/networks/{id}/connect`. `network` is the result of looking up `reference`. On a
/// worker, the lookup fails for networks that the node does not use yet.
pub async fn connect(
    api: &Api,
    audit: &AuditHandle,
    reference: &str,
    network: Result<Network>,
    mut body: Fields,
) -> Result<()> {
    let container = body.string("Container")?;
    audit.set_object(audit_object(api, &container, reference, &network));
    let mut config = body.object("EndpointConfig")?;

    if let Some(container_id) = standalone_container_id(api, &container)? {
        api.deny_operator("managing a standalone container")?;
        let id_and_name = network_id_and_name(reference, &network);
        let network = resolve_network(reference, network)?;
        let endpoint = Endpoint { network, ..parse_endpoint(config.decode()?)? };
        api.containers().connect(&container_id, endpoint).await?;
        emit_event(api, "connect", &id_and_name, &container_id);
        return Ok(());
    }

    let network = network?;
    if network.scope() == "local" {
        // Only containers on this node can join a local network.
        find(api, &container)?;
    }
    let task = resolve_task_reference(api, &container)?;
    let aliases = config.strings("Aliases")?;
    // Tasks need none of these options: the managers allocate their addresses, and they can already
    // resolve all services on their networks by name.
    for key in ["IPAMConfig", "Links", "DriverOpts", "MacAddress", "GwPriority"] {
        config.reject_if_set(key)?;
    }

    let request = ConnectTaskRequest { network: network.id.clone(), task, aliases };
    audit.delegate_to_grpc();
    let response = call!(api, connect_task, request)?;

    let network_id = response.network_id;
    wait_for_task(api, response.task.unwrap_or_default(), |task| {
        task.status.as_ref().is_some_and(|status| status.connected_networks.contains(&network_id))
    })
    .await
}

/// Handles `/networks/{id}/disconnect`.
pub async fn disconnect(
    api: &Api,
    audit: &AuditHandle,
    reference: &str,
    network: Result<Network>,
    mut body: Fields,
) -> Result<()> {
    let container = body.string("Container")?;
    audit.set_object(audit_object(api, &container, reference, &network));

    if let Some(container_id) = standalone_container_id(api, &container)? {
        api.deny_operator("managing a standalone container")?;
        let id_and_name = network_id_and_name(reference, &network);
        let network = resolve_network(reference, network)?;
        api.containers().disconnect(&container_id, &network).await?;
        emit_event(api, "disconnect", &id_and_name, &container_id);
        return Ok(());
    }

    let network = network?;
    let request = DisconnectTaskRequest {
        network: network.id.clone(),
        task: resolve_task_reference(api, &container)?,
    };

    audit.delegate_to_grpc();
    let response = call!(api, disconnect_task, request)?;

    let network_id = response.network_id;
    wait_for_task(api, response.task.unwrap_or_default(), |task| {
        task.is_terminal()
            || task.networks.iter().all(|attachment| attachment.network_id != network_id)
    })
    .await
}

/// Returns the object of the audit event: the container and the network.
fn audit_object(api: &Api, container: &str, reference: &str, network: &Result<Network>) -> String {
    let container = match find(api, container) {
        Ok(state) => state.name,
        Err(_) => container.to_owned(),
    };
    let [_, network] = network_id_and_name(reference, network);
    format!("container {container}, network {network}")
}

/// Returns the network's ID and name, or `reference` for both if the lookup failed.
fn network_id_and_name(reference: &str, network: &Result<Network>) -> [String; 2] {
    match network {
        Ok(network) => [network.id.clone(), network.name().to_owned()],
        Err(_) => [reference, reference].map(str::to_owned),
    }
}

/// Emits a network event if the container is running. A stopped container joins its networks when
/// it starts.
fn emit_event(api: &Api, action: &str, [id, name]: &[String; 2], container: &str) {
    if api.engine().inspect(container).is_ok_and(|state| state.phase == Phase::Running) {
        api.events().emit(network_event(action, id, name, container));
    }
}

/// Returns the container's ID if it is a standalone container on this node.
fn standalone_container_id(api: &Api, container: &str) -> Result<Option<String>> {
    if container.is_empty() {
        return Err(Error::invalid("Container is required"));
    }
    let state = api.engine().inspect(container.trim_start_matches('/')).ok();
    Ok(state.filter(|state| state.owner() == Owner::User).map(|state| state.id))
}

/// Resolves a network for a standalone container to a local network ID, or the name of a predefined
/// or swarm-scoped network. The managers later validate that the network exists and is attachable.
fn resolve_network(reference: &str, network: Result<Network>) -> Result<String> {
    match network {
        Ok(network) if network.scope() == "local" && !is_predefined_network(network.name()) => {
            Ok(network.id)
        }
        Ok(network) => Ok(network.name().to_owned()),
        Err(error) if error.status == StatusCode::NOT_FOUND => Ok(reference.to_owned()),
        Err(error) => Err(error),
    }
}

/// Returns the task ID of a local container. Any other reference is returned unchanged, because it
/// may name a task on another node.
fn resolve_task_reference(api: &Api, container: &str) -> Result<String> {
    let container = container.strip_prefix('/').unwrap_or(container);
    let local_container = api.engine().inspect(container).ok();
    let task = local_container.and_then(|state| state.task_labels()?.get(TASK_LABEL).cloned());
    Ok(task.unwrap_or_else(|| container.to_owned()))
}

/// Polls the task until `condition` holds.
async fn wait_for_task(api: &Api, task: Task, condition: impl Fn(&Task) -> bool) -> Result<()> {
    let deadline = Instant::now() + APPLY_TIMEOUT;
    loop {
        let response = call!(api, get_task, GetTaskRequest { task: task.id.clone() })?;
        let current = response.task.unwrap_or_default();
        if condition(&current) {
            return Ok(());
        }

        let reason = current.status.as_ref().map_or("", |status| &status.message);
        if current.is_terminal() {
            let message = format!("task {} has terminated: {reason}", current.slot_name());
            return Err(Error::new(StatusCode::CONFLICT, message));
        }
        if Instant::now() > deadline {
            let name = current.slot_name();
            let message = format!(
                "task {name}: timed out waiting for its node; the change is still in progress: \
                 {reason}"
            );
            return Err(Error::new(StatusCode::INTERNAL_SERVER_ERROR, message));
        }
        sleep(POLL_INTERVAL).await;
    }
}
