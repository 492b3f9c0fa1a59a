//! Fetches the names of existing objects.

use std::time::Duration;

use anyhow::Result;
use futures::future::join_all;
use swarm_api::TASK_LABEL;
use swarm_api::object::Stored;
use swarm_client::config::store::{ContextStore, DEFAULT_CONTEXT};
use swarm_client::engine::Engine;
use swarm_compose::NAMESPACE_LABEL;
use swarm_docker_types::container::ContainerSummary;
use swarm_rpc::{
    ListConfigsRequest, ListNodesRequest, ListSecretsRequest, ListServicesRequest,
    ListTasksRequest, ListVolumesRequest,
};
use tokio::time::timeout;

use crate::client::target::DaemonTarget;
use crate::client::{Client, call};
use crate::commands::cluster::get_cluster;
use crate::natural_sort::natural_cmp;

/// Timeout for fetching names, so that a slow daemon does not block the prompt.
const FETCH_TIMEOUT: Duration = Duration::from_millis(700);

/// Kind of named object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    BackupTarget,
    NotificationTarget,
    Certificate,
    Client,
    Config,
    Container,
    Context,
    /// Stack of a Docker Swarm on the same hosts, whether or not it has moved.
    DockerStack,
    Image,
    Network,
    Node,
    Route,
    Secret,
    Service,
    Stack,
    Task,
    TrustKey,
    TrustRule,
    Volume,
}

/// Returns the sorted names of all objects of these kinds, or an empty list on timeout.
pub fn list(kinds: &[Kind], target: &DaemonTarget) -> Vec<String> {
    if kinds == [Kind::Context] {
        return context_names().unwrap_or_default();
    }

    // Completers are synchronous, so block on a temporary runtime.
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return Vec::new();
    };
    let fetch = async { timeout(FETCH_TIMEOUT, fetch_all(kinds, target)).await };
    let mut names = runtime.block_on(fetch).unwrap_or_default();
    runtime.shutdown_background();

    names.retain(|name| !name.is_empty());
    names.sort_by(|a, b| natural_cmp(a, b));
    names.dedup();
    names
}

async fn fetch_all(kinds: &[Kind], target: &DaemonTarget) -> Vec<String> {
    let Ok(client) = Client::connect(target).await else { return Vec::new() };
    let results = join_all(kinds.iter().map(|kind| fetch_names(*kind, &client))).await;
    // Ignore errors: a worker can list containers, but not services.
    results.into_iter().filter_map(Result::ok).flatten().collect()
}

fn context_names() -> Result<Vec<String>> {
    let names = ContextStore::open()?.list()?.into_iter().map(|context| context.name);
    Ok(names.chain([DEFAULT_CONTEXT.to_owned()]).collect())
}

async fn fetch_names(kind: Kind, client: &Client) -> Result<Vec<String>> {
    Ok(match kind {
        Kind::Certificate => {
            let request = swarm_rpc::ListCertificatesRequest::default();
            let all = call!(client, list_certificates, request)?.certificates;
            all.iter()
                .flat_map(|summary| &summary.certificate)
                .map(|certificate| certificate.name().to_owned())
                .collect()
        }
        Kind::Route => {
            let all = call!(client, list_routes, swarm_rpc::ListRoutesRequest::default())?.routes;
            all.iter().flat_map(|status| &status.route).map(swarm_api::HttpRoute::name).collect()
        }
        Kind::NotificationTarget => {
            let request = swarm_rpc::ListNotificationTargetsRequest {};
            let targets = call!(client, list_notification_targets, request)?.targets;
            targets.iter().map(|target| target.name().to_owned()).collect()
        }
        Kind::TrustKey => {
            let policy = get_cluster(client).await?.trust_policy.unwrap_or_default();
            policy.keys.into_iter().map(|key| key.name).collect()
        }
        Kind::TrustRule => {
            let policy = get_cluster(client).await?.trust_policy.unwrap_or_default();
            policy.rules.into_iter().map(|rule| rule.prefix).collect()
        }
        Kind::BackupTarget => {
            let targets = get_cluster(client).await?.backup_targets;
            targets.into_iter().map(|target| target.name).collect()
        }
        Kind::Client => {
            get_cluster(client).await?.api_clients.into_iter().map(|client| client.name).collect()
        }
        Kind::Context => context_names()?,
        Kind::DockerStack => {
            let request = swarm_rpc::GetMigrationStatusRequest { include_docker: true };
            let stacks = call!(client, get_migration_status, request)?.stacks;
            // Docker's labels can be any text, which must not reach the shell.
            let names = stacks.into_iter().map(|stack| stack.name);
            names.filter(|name| swarm_api::name::validate_service(name).is_ok()).collect()
        }
        Kind::Config => {
            object_names(&call!(client, list_configs, ListConfigsRequest::default())?.configs)
        }
        Kind::Secret => {
            object_names(&call!(client, list_secrets, ListSecretsRequest::default())?.secrets)
        }
        Kind::Network => {
            let networks = Engine::new(client, None).list_networks("").await?;
            networks.into_iter().map(|network| network.name).collect()
        }
        Kind::Node => {
            let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
            nodes.iter().map(|node| node.hostname().to_owned()).collect()
        }
        Kind::Service | Kind::Stack => {
            let request = ListServicesRequest { omit_history: true, ..Default::default() };
            let services = call!(client, list_services, request)?.services;
            match kind {
                Kind::Stack => services.iter().filter_map(stack_name).collect(),
                _ => object_names(&services),
            }
        }
        Kind::Task => {
            let tasks = call!(client, list_tasks, ListTasksRequest::default())?.tasks;
            let active = tasks.iter().filter(|task| !task.is_terminal());
            active.map(|task| task.slot_name()).collect()
        }
        Kind::Container => {
            let containers = Engine::new(client, None).list_containers(&[("all", "1")]).await?;
            containers.iter().map(container_name).collect()
        }
        Kind::Image => {
            let images = Engine::new(client, None).list_images("").await?;
            images.into_iter().flat_map(|image| image.repo_tags).collect()
        }
        Kind::Volume => volume_names(client).await?,
    })
}

/// Returns the volumes of the current node and, if a manager responds in time, of all other nodes.
async fn volume_names(client: &Client) -> Result<Vec<String>> {
    let engine = Engine::new(client, None);
    let cluster = async { call!(client, list_volumes, ListVolumesRequest::default()) };
    let (local, cluster) =
        tokio::join!(engine.list_volumes(""), timeout(FETCH_TIMEOUT / 2, cluster));

    let mut names: Vec<String> = local?.volumes.into_iter().map(|volume| volume.name).collect();
    if let Ok(Ok(response)) = cluster {
        names.extend(response.volumes.into_iter().map(|summary| summary.name));
    }
    Ok(names)
}

fn object_names<T: Stored>(objects: &[T]) -> Vec<String> {
    objects.iter().map(|object| object.name().to_owned()).collect()
}

fn stack_name(service: &swarm_api::Service) -> Option<String> {
    service.labels()?.get(NAMESPACE_LABEL).cloned()
}

/// Returns a container's name. Task containers use the task name without the ID, such as `web.1`.
fn container_name(container: &ContainerSummary) -> String {
    let name = container.name();
    match name.rsplit_once('.') {
        Some((task, _id)) if container.labels.contains_key(TASK_LABEL) => task.to_owned(),
        _ => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn strips_task_id_from_container_name() {
        let container = |labels| {
            serde_json::from_value(json!({"Names": ["/web.1.abc"], "Labels": labels})).unwrap()
        };
        assert_eq!(container_name(&container(json!({}))), "web.1.abc");
        assert_eq!(container_name(&container(json!({TASK_LABEL: "abc"}))), "web.1");
    }

    #[test]
    fn returns_no_names_without_daemon() {
        assert_eq!(list(&[Kind::Service], &DaemonTarget::from_host("unix:///no/such")), [""; 0]);
    }
}
