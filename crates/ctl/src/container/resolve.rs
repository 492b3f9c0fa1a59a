//! Finds a container: on this node, among the cluster's tasks, and on the other nodes.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use futures::{StreamExt, stream};
use hyper::StatusCode;
use serde_json::Value;
use swarm_api::{FindTaskContainerRequest, ListNodesRequest, LocalState, TASK_LABEL};
use swarm_client::CallError;
use tokio::time::timeout;
use tonic::Code;

use crate::client::{Client, call};
use crate::engine::{ApiError, Engine, has_status, path};

/// Nodes that are asked at the same time.
const MAX_CONCURRENCY: usize = 32;
/// A node that has not answered by then is taken to have no such container, and named if no other has it.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Where the containers are that a command is about.
#[derive(Args, Debug, Default, Clone)]
pub struct NodeFlag {
    /// Node of the container, by its name or id; without it, the container is looked for on this node first, then on all
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
}

/// A container that was found.
pub struct ResolvedContainer {
    pub engine: Engine,
    pub id: String,
    /// As `inspect` shows it.
    pub inspect: Value,
}

impl ResolvedContainer {
    /// The path of a call on the container.
    pub fn path(&self, action: &str, parameters: &[(&str, &str)]) -> String {
        path(&["containers", &self.id, action], parameters)
    }

    /// Its name, without the slash that Docker writes before it.
    pub fn name(&self) -> &str {
        self.inspect["Name"].as_str().unwrap_or_default().trim_start_matches('/')
    }

    /// Whether it has a terminal.
    pub fn has_terminal(&self) -> bool {
        self.inspect["Config"]["Tty"] == true
    }

    /// The id of its task, if `reference` does not mean the whole service.
    pub fn task_id(&self, reference: &str) -> Option<String> {
        // Its name is that of the service, of the slot or node, and of the task.
        let service = self.name().rsplitn(3, '.').last();
        let task = self.inspect["Config"]["Labels"][TASK_LABEL].as_str();
        task.filter(|_| service != Some(reference)).map(str::to_owned)
    }

    /// Whether it belongs to a task of a service.
    pub fn is_task(&self) -> bool {
        !self.inspect["Config"]["Labels"][TASK_LABEL].is_null()
    }

    pub fn is_running(&self) -> bool {
        self.inspect["State"]["Running"] == true
    }
}

impl NodeFlag {
    /// The engine that was named, or this node's.
    pub fn engine(&self, client: &Client) -> Engine {
        Engine::new(client, self.node.as_deref())
    }

    /// The container that `reference` means: its name or id, a task (web.1), or a service with one task.
    pub async fn find(&self, client: &Client, reference: &str) -> Result<ResolvedContainer> {
        let engine = self.engine(client);
        match inspect_container(engine, reference).await {
            Err(error) if self.node.is_none() && has_status(&error, StatusCode::NOT_FOUND) => {
                search(client, reference, &error).await
            }
            result => result,
        }
    }
}

async fn inspect_container(engine: Engine, reference: &str) -> Result<ResolvedContainer> {
    let inspect = engine.get(path(&["containers", reference, "json"], &[])).await?;
    let id = inspect["Id"].as_str().unwrap_or_default().to_owned();
    Ok(ResolvedContainer { engine, id, inspect })
}

/// Looks for a container that is not on this node, as `absence` says.
async fn search(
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
    let daemon: &swarm_client::Client = client;
    if status.code() != Code::NotFound {
        return match daemon.classify_error(status.clone()).await {
            // Such a node knows of no others.
            CallError::NotManager(info) if info.state() == LocalState::Inactive => {
                Err(ApiError::not_found(not_found.to_string()).into())
            }
            CallError::NotManager(_) => match find_local_task(client, reference).await? {
                Some(id) => inspect_container(Engine::new(client, None), &id).await,
                None => {
                    let cause = client.explain(status).await;
                    Err(ApiError::not_found(format!("{not_found} on this node, and {cause}"))
                        .into())
                }
            },
            _ => Err(client.explain(status).await),
        };
    }
    search_all_nodes(client, reference).await
}

/// The running container of this node whose task has this name (web.1) or id.
async fn find_local_task(client: &Client, reference: &str) -> Result<Option<String>> {
    let path = path(&["containers", "json"], &[("filters", r#"{"is-task":["true"]}"#)]);
    let containers = Engine::new(client, None).get(path).await?;
    let is_match = |container: &&Value| {
        let name = container["Names"][0].as_str().unwrap_or_default().trim_start_matches('/');
        let rest = name.strip_prefix(reference);
        rest.is_some_and(|rest| rest.starts_with('.') && rest.len() > 1)
            || container["Labels"][TASK_LABEL] == reference
    };
    let mut matches = containers.as_array().into_iter().flatten().filter(is_match);
    match (matches.next(), matches.next()) {
        (Some(container), None) => Ok(container["Id"].as_str().map(str::to_owned)),
        (Some(_), Some(_)) => bail!("several tasks of {reference} run on this node: name one"),
        (None, _) => Ok(None),
    }
}

/// Asks all nodes for a container that belongs to no task.
async fn search_all_nodes(client: &Client, reference: &str) -> Result<ResolvedContainer> {
    let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
    let lookups = nodes.iter().filter(|node| node.is_ready()).map(|node| async move {
        let lookup = inspect_container(Engine::new(client, Some(&node.id)), reference);
        (node.hostname(), timeout(LOOKUP_TIMEOUT, lookup).await)
    });
    let down = nodes.iter().filter(|node| !node.is_ready()).map(|node| node.hostname());
    let (mut matches, mut unreachable) = (Vec::new(), down.collect::<Vec<_>>());
    let mut results = stream::iter(lookups).buffer_unordered(MAX_CONCURRENCY);
    while let Some((host, result)) = results.next().await {
        match result {
            Ok(Ok(container)) => matches.push((host, container)),
            Ok(Err(error)) if has_status(&error, StatusCode::NOT_FOUND) => {}
            _ => unreachable.push(host),
        }
    }
    unreachable.sort_unstable();
    match matches.len() {
        1 => Ok(matches.remove(0).1),
        0 => {
            let message = format!("no such container, task or service: {reference}");
            if unreachable.is_empty() {
                return Err(ApiError::not_found(message).into());
            }
            // It may be there, so that nobody may take it for gone.
            bail!("{message} (these nodes do not answer: {})", unreachable.join(", "))
        }
        _ => {
            let mut hosts: Vec<&str> = matches.iter().map(|(host, _)| *host).collect();
            hosts.sort_unstable();
            bail!(
                "several nodes have a container {reference}, choose one with --node: {}",
                hosts.join(", ")
            )
        }
    }
}
