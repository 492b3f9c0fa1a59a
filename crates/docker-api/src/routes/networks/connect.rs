//! Containers join further networks and leave them: those of tasks while they run, others at any time.

use std::time::Duration;

use axum::http::StatusCode;
use swarm_api::object::Stored;
use swarm_api::{
    ConnectTaskRequest, DisconnectTaskRequest, GetTaskRequest, Network, TASK_LABEL, Task,
};
use swarm_client::ask;
use swarm_containers::settings::Endpoint;
use swarm_engine::{Owner, Phase};
use tokio::time::{Instant, sleep};

use crate::api::Api;
use crate::container_spec::endpoint;
use crate::error::{Error, Result};
use crate::events::network_event;
use crate::fields::Fields;
use crate::record::Audit;
use crate::routes::containers::find;

/// A node takes milliseconds, or as long as it waits for a network that does not come up.
const PATIENCE: Duration = Duration::from_secs(40);
/// Between two looks at the task.
const PAUSE: Duration = Duration::from_millis(50);

/// The body of `/networks/{id}/connect`. A worker may not have heard of the network that `reference` means.
pub async fn connect(
    api: &Api,
    audit: &Audit,
    reference: &str,
    network: Result<Network>,
    mut body: Fields,
) -> Result<()> {
    let container = body.text("Container")?;
    audit.set_object(audited_name(api, &container, reference, &network));
    let mut config = body.object("EndpointConfig")?;
    if let Some(own) = of_user(api, &container)? {
        let told = names(reference, &network);
        let network = joinable(api, reference, network)?;
        let endpoint = Endpoint { network, ..endpoint(config)? };
        api.containers().connect(&own, endpoint).await?;
        tell(api, "connect", &told, &own);
        return Ok(());
    }
    let network = network?;
    if network.scope() == "local" {
        find(api, &container)?;
    }
    let task = task_of(api, &container)?;
    let aliases = config.texts("Aliases")?;
    // The cluster gives addresses out, and a task knows all services of its networks by name.
    let refused = ["IPAMConfig", "Links", "DriverOpts", "MacAddress", "GwPriority"];
    refused.iter().try_for_each(|key| config.refuse(key))?;
    let request = ConnectTaskRequest { network: network.id.clone(), task, aliases };
    audit.delegate();
    let answer = ask!(api, connect_task, request)?;
    let id = answer.network_id;
    let is_in = |task: &Task| task.status.as_ref().is_some_and(|s| s.connected.contains(&id));
    settle(api, answer.task.unwrap_or_default(), is_in).await
}

/// The body of `/networks/{id}/disconnect`.
pub async fn disconnect(
    api: &Api,
    audit: &Audit,
    reference: &str,
    network: Result<Network>,
    mut body: Fields,
) -> Result<()> {
    let container = body.text("Container")?;
    audit.set_object(audited_name(api, &container, reference, &network));
    if let Some(own) = of_user(api, &container)? {
        let told = names(reference, &network);
        let network = joinable(api, reference, network)?;
        api.containers().disconnect(&own, &network).await?;
        tell(api, "disconnect", &told, &own);
        return Ok(());
    }
    let network = network?;
    let request =
        DisconnectTaskRequest { network: network.id.clone(), task: task_of(api, &container)? };
    audit.delegate();
    let answer = ask!(api, disconnect_task, request)?;
    let is_in = |task: &Task| task.networks.iter().any(|a| a.network_id == answer.network_id);
    let is_out = |task: &Task| task.is_terminal() || !is_in(task);
    settle(api, answer.task.unwrap_or_default(), is_out).await
}

/// Returns the object of the audit event: the container and the network.
fn audited_name(api: &Api, container: &str, reference: &str, network: &Result<Network>) -> String {
    let container = find(api, container).map_or_else(|_| container.to_owned(), |found| found.name);
    let [_, network] = names(reference, network);
    format!("container {container}, network {network}")
}

/// Id and name of a network, as far as they are known here.
fn names(reference: &str, network: &Result<Network>) -> [String; 2] {
    match network {
        Ok(network) => [network.id.clone(), network.name().to_owned()],
        Err(_) => [reference, reference].map(str::to_owned),
    }
}

/// One that does not run joins its networks when it starts.
fn tell(api: &Api, action: &str, [id, name]: &[String; 2], container: &str) {
    if api.engine().inspect(container).is_ok_and(|found| found.phase == Phase::Running) {
        api.events().tell(network_event(action, id, name, container));
    }
}

/// The id of the container, if it is one of this node that belongs to no task.
fn of_user(api: &Api, container: &str) -> Result<Option<String>> {
    if container.is_empty() {
        return Err(Error::invalid("Container is missing"));
    }
    let found = api.engine().inspect(container.trim_start_matches('/')).ok();
    Ok(found.filter(|found| found.owner() == Owner::User).map(|found| found.id))
}

/// A network for a container of a user: the id of one of this node, or the name of one of the cluster. The managers say whether
/// there is one, and whether such containers may join it.
fn joinable(api: &Api, reference: &str, network: Result<Network>) -> Result<String> {
    match network {
        Ok(network) if network.scope() == "local" => Ok(api.containers().network(&network.id)?.id),
        Ok(network) => Ok(network.name().to_owned()),
        Err(error) if error.status == StatusCode::NOT_FOUND => Ok(reference.to_owned()),
        Err(error) => Err(error),
    }
}

/// The task of a container of this node; any other reference may be the name of a task on another one.
fn task_of(api: &Api, container: &str) -> Result<String> {
    let container = container.strip_prefix('/').unwrap_or(container);
    let named = |state: &swarm_engine::ContainerState| {
        state.name == container || state.id.starts_with(container)
    };
    let found = api.engine().list().into_iter().find(named);
    let task = found.and_then(|state| state.task_labels()?.get(TASK_LABEL).cloned());
    Ok(task.unwrap_or_else(|| container.to_owned()))
}

/// Waits until the task is as `done` wants it.
async fn settle(api: &Api, task: Task, done: impl Fn(&Task) -> bool) -> Result<()> {
    let until = Instant::now() + PATIENCE;
    loop {
        let answer = ask!(api, get_task, GetTaskRequest { task: task.id.clone() })?;
        let now = answer.task.unwrap_or_default();
        if done(&now) {
            return Ok(());
        }
        let why = now.status.as_ref().map_or("", |status| &status.message);
        if now.is_terminal() {
            let text = format!("task {} has ended: {why}", now.slot_name());
            return Err(Error::new(StatusCode::CONFLICT, text));
        }
        if Instant::now() > until {
            let name = now.slot_name();
            let text = format!("task {name}: its node has not done it yet, and goes on: {why}");
            return Err(Error::new(StatusCode::INTERNAL_SERVER_ERROR, text));
        }
        sleep(PAUSE).await;
    }
}
