//! Containers join further networks and leave them: those of tasks while they run, others at any time.

use std::time::Duration;

use axum::http::StatusCode;
use swarm_api::object::Stored;
use swarm_api::{
    ConnectTaskRequest, DisconnectTaskRequest, GetTaskRequest, Network, TASK_LABEL, Task,
};
use swarm_client::call;
use swarm_engine::{Owner, Phase};
use swarm_standalone::host_config::Endpoint;
use tokio::time::{Instant, sleep};

use crate::api::Api;
use crate::audit::Audit;
use crate::container_spec::parse_endpoint;
use crate::error::{Error, Result};
use crate::events::network_event;
use crate::fields::Fields;
use crate::routes::containers::find;

/// A node takes milliseconds, or as long as it waits for a network that does not come up.
const APPLY_TIMEOUT: Duration = Duration::from_secs(40);
/// Between two looks at the task.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The body of `/networks/{id}/connect`. A worker may not have heard of the network that `reference` means.
pub async fn connect(
    api: &Api,
    audit: &Audit,
    reference: &str,
    network: Result<Network>,
    mut body: Fields,
) -> Result<()> {
    let container = body.string("Container")?;
    audit.set_object(audited_name(api, &container, reference, &network));
    let mut config = body.object("EndpointConfig")?;
    if let Some(container_id) = standalone_id(api, &container)? {
        let id_and_name = network_identity(reference, &network);
        let network = resolve_network(api, reference, network)?;
        let endpoint = Endpoint { network, ..parse_endpoint(config)? };
        api.containers().connect(&container_id, endpoint).await?;
        emit_event(api, "connect", &id_and_name, &container_id);
        return Ok(());
    }
    let network = network?;
    if network.scope() == "local" {
        find(api, &container)?;
    }
    let task = resolve_task(api, &container)?;
    let aliases = config.strings("Aliases")?;
    // The cluster gives addresses out, and a task knows all services of its networks by name.
    let unsupported = ["IPAMConfig", "Links", "DriverOpts", "MacAddress", "GwPriority"];
    unsupported.iter().try_for_each(|key| config.reject_if_set(key))?;
    let request = ConnectTaskRequest { network: network.id.clone(), task, aliases };
    audit.delegate();
    let response = call!(api, connect_task, request)?;
    let id = response.network_id;
    let is_connected =
        |task: &Task| task.status.as_ref().is_some_and(|s| s.connected_networks.contains(&id));
    wait_for_task(api, response.task.unwrap_or_default(), is_connected).await
}

/// The body of `/networks/{id}/disconnect`.
pub async fn disconnect(
    api: &Api,
    audit: &Audit,
    reference: &str,
    network: Result<Network>,
    mut body: Fields,
) -> Result<()> {
    let container = body.string("Container")?;
    audit.set_object(audited_name(api, &container, reference, &network));
    if let Some(container_id) = standalone_id(api, &container)? {
        let id_and_name = network_identity(reference, &network);
        let network = resolve_network(api, reference, network)?;
        api.containers().disconnect(&container_id, &network).await?;
        emit_event(api, "disconnect", &id_and_name, &container_id);
        return Ok(());
    }
    let network = network?;
    let request =
        DisconnectTaskRequest { network: network.id.clone(), task: resolve_task(api, &container)? };
    audit.delegate();
    let response = call!(api, disconnect_task, request)?;
    let is_connected =
        |task: &Task| task.networks.iter().any(|a| a.network_id == response.network_id);
    let is_disconnected = |task: &Task| task.is_terminal() || !is_connected(task);
    wait_for_task(api, response.task.unwrap_or_default(), is_disconnected).await
}

/// Returns the object of the audit event: the container and the network.
fn audited_name(api: &Api, container: &str, reference: &str, network: &Result<Network>) -> String {
    let container = find(api, container).map_or_else(|_| container.to_owned(), |state| state.name);
    let [_, network] = network_identity(reference, network);
    format!("container {container}, network {network}")
}

/// Id and name of a network, as far as they are known here.
fn network_identity(reference: &str, network: &Result<Network>) -> [String; 2] {
    match network {
        Ok(network) => [network.id.clone(), network.name().to_owned()],
        Err(_) => [reference, reference].map(str::to_owned),
    }
}

/// One that does not run joins its networks when it starts.
fn emit_event(api: &Api, action: &str, [id, name]: &[String; 2], container: &str) {
    if api.engine().inspect(container).is_ok_and(|state| state.phase == Phase::Running) {
        api.events().emit(network_event(action, id, name, container));
    }
}

/// The id of the container, if it is one of this node that belongs to no task.
fn standalone_id(api: &Api, container: &str) -> Result<Option<String>> {
    if container.is_empty() {
        return Err(Error::invalid("Container is missing"));
    }
    let state = api.engine().inspect(container.trim_start_matches('/')).ok();
    Ok(state.filter(|state| state.owner() == Owner::User).map(|state| state.id))
}

/// A network for a container of a user: the id of one of this node, or the name of one of the cluster. The managers say whether
/// there is one, and whether such containers may join it.
fn resolve_network(api: &Api, reference: &str, network: Result<Network>) -> Result<String> {
    match network {
        Ok(network) if network.scope() == "local" => Ok(api.containers().network(&network.id)?.id),
        Ok(network) => Ok(network.name().to_owned()),
        Err(error) if error.status == StatusCode::NOT_FOUND => Ok(reference.to_owned()),
        Err(error) => Err(error),
    }
}

/// The task of a container of this node; any other reference may be the name of a task on another one.
fn resolve_task(api: &Api, container: &str) -> Result<String> {
    let container = container.strip_prefix('/').unwrap_or(container);
    let matches = |state: &swarm_engine::ContainerState| {
        state.name == container || state.id.starts_with(container)
    };
    let local = api.engine().list().into_iter().find(matches);
    let task = local.and_then(|state| state.task_labels()?.get(TASK_LABEL).cloned());
    Ok(task.unwrap_or_else(|| container.to_owned()))
}

/// Waits until the task is as `done` wants it.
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
            let message = format!("task {} has ended: {reason}", current.slot_name());
            return Err(Error::new(StatusCode::CONFLICT, message));
        }
        if Instant::now() > deadline {
            let name = current.slot_name();
            let message =
                format!("task {name}: its node has not done it yet, and goes on: {reason}");
            return Err(Error::new(StatusCode::INTERNAL_SERVER_ERROR, message));
        }
        sleep(POLL_INTERVAL).await;
    }
}
