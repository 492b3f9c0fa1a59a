//! Resolves a container reference by searching the local node, the cluster's tasks and then the
//! other nodes. A name takes precedence over an abbreviated ID.

use std::fmt::Display;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use futures::{StreamExt, stream};
use hyper::StatusCode;
use swarm_api::TASK_LABEL;
use swarm_api::id::SHORT_ID_LEN;
use swarm_api::object::Stored;
use swarm_client::CallError;
use swarm_client::engine::{Document, Engine, EngineError, api_path};
use swarm_docker_types::container::{ContainerInspect, ContainerSummary};
use swarm_rpc::{FindTaskContainerRequest, ListNodesRequest, LocalState};
use tokio::time::timeout;
use tonic::Code;

use crate::client::{Client, call};
use crate::error::has_status;

/// Label of a task's container with the ID of its service.
const SERVICE_LABEL: &str = "com.docker.swarm.service.id";
/// Maximum number of nodes queried concurrently.
const MAX_CONCURRENCY: usize = 32;
/// Timeout for querying a node. Unresponsive nodes are skipped, and listed in the error if the
/// container is not found.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

// `--node` option of the container commands.
#[derive(Args, Debug, Default, Clone)]
pub struct NodeFlag {
    /// Node name or ID (default: the current node, or the container's node)
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
}

/// Container together with the engine of its node.
pub struct ResolvedContainer {
    pub engine: Engine,
    pub id: String,
    /// Container inspect response.
    pub inspect: Document<ContainerInspect>,
}

impl ResolvedContainer {
    /// Returns this container's API path for `action`.
    pub fn api_path(&self, action: &str, parameters: &[(&str, &str)]) -> String {
        api_path(&["containers", &self.id, action], parameters)
    }

    /// Returns the name without Docker's leading slash.
    pub fn name(&self) -> &str {
        self.inspect.name.trim_start_matches('/')
    }

    /// Returns whether the container has a TTY.
    pub fn has_tty(&self) -> bool {
        self.inspect.config.tty
    }

    /// Returns the container's task ID, unless `reference` names the entire service.
    pub fn task_id(&self, reference: &str) -> Option<String> {
        // Task containers are named `SERVICE.SLOT_OR_NODE.TASK_ID`.
        let service = self.name().rsplitn(3, '.').last();
        if service == Some(reference) {
            return None;
        }

        self.inspect.config.labels.get(TASK_LABEL).cloned()
    }

    /// Returns whether the container belongs to a service task.
    pub fn is_task(&self) -> bool {
        self.inspect.config.labels.contains_key(TASK_LABEL)
    }

    pub fn is_running(&self) -> bool {
        self.inspect.state.running
    }

    /// Returns whether `reference` may have matched an ID by accident, as `db` does for one
    /// container in 256.
    fn matches_abbreviated_id(&self, reference: &str) -> bool {
        if reference.len() >= SHORT_ID_LEN || reference == self.name() {
            return false;
        }

        let labels = &self.inspect.config.labels;
        let ids = [Some(&self.id), labels.get(TASK_LABEL), labels.get(SERVICE_LABEL)];
        ids.into_iter().flatten().any(|id| id.starts_with(reference))
    }
}

impl NodeFlag {
    /// Returns the engine of the specified node, or of the local node by default.
    pub fn engine(&self, client: &Client) -> Engine {
        Engine::new(client, self.node.as_deref())
    }

    /// Resolves a container name or ID, a task name (`web.1`) or a single-task service.
    pub async fn find_container(
        &self,
        client: &Client,
        reference: &str,
    ) -> Result<ResolvedContainer> {
        let result = inspect_container(self.engine(client), reference).await;
        if self.node.is_some() {
            return result;
        }

        let container = match result {
            Err(error) if has_status(&error, StatusCode::NOT_FOUND) => {
                search_cluster(client, reference, &error).await?
            }
            result => result?,
        };
        if !container.matches_abbreviated_id(reference) {
            return Ok(container);
        }
        Ok(find_by_name(client, reference).await?.unwrap_or(container))
    }
}

async fn inspect_container(engine: Engine, reference: &str) -> Result<ResolvedContainer> {
    let inspect = engine.inspect_container(reference).await?;
    let id = inspect.id.clone();
    Ok(ResolvedContainer { engine, id, inspect })
}

/// Returns the container of the service `name`, or the container with that name on any node.
/// A worker knows only its own tasks.
async fn find_by_name(client: &Client, name: &str) -> Result<Option<ResolvedContainer>> {
    match client.get_service(name).await {
        Ok(service) if service.name() == name => {
            let not_found = anyhow!("no such container: {name}");
            return search_cluster(client, name, &not_found).await.map(Some);
        }
        // The name is a prefix of the ID of one service, of none, or of several.
        Ok(_) => {}
        Err(CallError::Rejected(status))
            if matches!(status.code(), Code::NotFound | Code::InvalidArgument) => {}
        Err(CallError::NotManager(_)) => {
            let Some(id) = find_local_task(client, name).await? else { return Ok(None) };
            return inspect_container(Engine::new(client, None), &id).await.map(Some);
        }
        Err(error) => return Err(unchecked_name(name, client.convert_error(error))),
    }

    let search = search_all_nodes(client, name).await?;
    if search.container.is_none() && !search.unreachable.is_empty() {
        let nodes = search.unreachable.join(", ");
        return Err(unchecked_name(name, format!("unreachable nodes: {nodes}")));
    }
    Ok(search.container)
}

fn unchecked_name(name: &str, cause: impl Display) -> anyhow::Error {
    anyhow!(
        "{name} matches an ID, but may also be a name ({cause}): use --node, a task name or \
         at least {SHORT_ID_LEN} characters of the ID"
    )
}

/// Searches the cluster for a container. `not_found` is the error from the local lookup.
async fn search_cluster(
    client: &Client,
    reference: &str,
    not_found: &anyhow::Error,
) -> Result<ResolvedContainer> {
    let request =
        FindTaskContainerRequest { reference: reference.to_owned(), container_only: false };
    let status = match client.engine_proxy().find_task_container(request).await {
        Ok(location) => {
            let location = location.into_inner();
            let engine = Engine::new(client, Some(&location.node_id));
            return inspect_container(engine, &location.container_id).await;
        }
        Err(status) => status,
    };

    if status.code() == Code::NotFound {
        return search_all_nodes(client, reference).await?.require(reference);
    }

    let CallError::NotManager(info) = client.classify_error(status.clone()).await else {
        return Err(client.status_to_error(status).await);
    };
    // A node outside a cluster has no other nodes to search.
    if info.state() == LocalState::Inactive {
        return Err(EngineError::not_found(not_found.to_string()).into());
    }

    // A worker cannot search the cluster, but it may run the task itself.
    if let Some(id) = find_local_task(client, reference).await? {
        return inspect_container(Engine::new(client, None), &id).await;
    }
    let cause = client.status_to_error(status).await;
    Err(EngineError::not_found(format!("{not_found} on this node, and {cause}")).into())
}

/// Returns the ID of the running local container for a task name (`web.1`) or task ID.
async fn find_local_task(client: &Client, reference: &str) -> Result<Option<String>> {
    let query = [("filters", r#"{"is-task":["true"]}"#)];
    let containers = Engine::new(client, None).list_containers(&query).await?;

    let mut matches =
        containers.into_iter().filter(|container| is_task_named(container, reference));
    let first = matches.next();
    if matches.next().is_some() {
        bail!("multiple tasks of {reference} are running on this node: specify a task");
    }
    Ok(first.map(|container| container.id))
}

/// Returns whether `reference` is the container's task ID, or its name up to one of the dots.
fn is_task_named(container: &ContainerSummary, reference: &str) -> bool {
    let rest = container.name().strip_prefix(reference);
    let is_name_prefix = rest.is_some_and(|rest| rest.starts_with('.') && rest.len() > 1);

    is_name_prefix || container.labels.get(TASK_LABEL).is_some_and(|id| id == reference)
}

/// The result of [`search_all_nodes`].
struct Search {
    container: Option<ResolvedContainer>,
    /// Sorted hostnames of the nodes that did not respond.
    unreachable: Vec<String>,
}

impl Search {
    fn require(self, reference: &str) -> Result<ResolvedContainer> {
        if let Some(container) = self.container {
            return Ok(container);
        }

        let message = format!("no such container, task or service: {reference}");
        if self.unreachable.is_empty() {
            return Err(EngineError::not_found(message).into());
        }
        // Do not report "not found": the container may exist on an unreachable node.
        bail!("{message} (unreachable nodes: {})", self.unreachable.join(", "))
    }
}

/// Looks up a standalone container on all nodes, by its name or at least its short ID.
async fn search_all_nodes(client: &Client, reference: &str) -> Result<Search> {
    let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
    let lookups = nodes.iter().filter(|node| node.is_ready()).map(|node| async move {
        let lookup = inspect_container(Engine::new(client, Some(&node.id)), reference);
        (node.hostname(), timeout(LOOKUP_TIMEOUT, lookup).await)
    });
    let mut results = stream::iter(lookups).buffer_unordered(MAX_CONCURRENCY);

    let mut matches = Vec::new();
    let mut unreachable: Vec<_> =
        nodes.iter().filter(|node| !node.is_ready()).map(|node| node.hostname()).collect();
    while let Some((host, result)) = results.next().await {
        match result {
            Ok(Ok(container)) if container.matches_abbreviated_id(reference) => {}
            Ok(Ok(container)) => matches.push((host, container)),
            Ok(Err(error)) if has_status(&error, StatusCode::NOT_FOUND) => {}
            _ => unreachable.push(host),
        }
    }

    if matches.len() > 1 {
        let mut hosts: Vec<&str> = matches.iter().map(|(host, _)| *host).collect();
        hosts.sort_unstable();
        bail!(
            "container {reference} exists on multiple nodes; select one with --node: {}",
            hosts.join(", ")
        );
    }

    unreachable.sort_unstable();
    Ok(Search {
        container: matches.pop().map(|(_, container)| container),
        unreachable: unreachable.into_iter().map(str::to_owned).collect(),
    })
}
