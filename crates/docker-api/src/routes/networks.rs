//! `/networks`: swarm-scoped and node-local networks. As in Docker, a non-manager node shows only the networks on that node.

mod connect;
mod local;
mod predefined;
mod spec;

use std::collections::HashSet;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use serde_json::{Value, json};
use swarm_api::name::is_predefined_network;
use swarm_api::object::Stored;
use swarm_api::time::to_nanos;
use swarm_api::{
    CreateNetworkRequest, DiagnoseNetworksRequest, GetNetworkRequest, InfoRequest,
    ListNetworksRequest, ListNodesRequest, ListServicesRequest, ListTasksRequest, Network, Node,
    RemoveNetworkRequest, Task,
};
use swarm_client::{CallError, call};
use swarm_docker_types::network::{Members, containers, network as to_json, peers, verbose};
use tonic::Code;

use crate::api::Api;
use crate::audit::AuditHandle;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::fields::Fields;
use crate::query::{BOOL_VALUES, Filters, Query, is_true};
use crate::route::Path;

use self::spec::NetworkCreate;

/// Lists the swarm-scoped networks. On a non-manager node, lists only the networks that the node is attached to.
async fn cluster_networks(api: &Api) -> Result<Vec<Network>> {
    match call!(api.client(), list_networks, ListNetworksRequest::default()) {
        Ok(response) => Ok(response.networks),
        Err(CallError::NotManager(_)) => Ok((api.system_info().assignments)().networks),
        Err(error) => Err(error.into()),
    }
}

/// `GET /networks`
pub async fn list(State(api): State<Api>, query: Query) -> Result<Json<Value>> {
    let allowed = ["dangling", "driver", "id", "label", "name", "scope", "type"];
    let filters = query.filters(&allowed)?;
    filters.validate(&[("type", &["custom", "builtin"]), ("dangling", BOOL_VALUES)])?;
    let mut networks = cluster_networks(&api).await?;
    if !filters.values("dangling").is_empty() && !networks.is_empty() {
        let used_ids = used_networks(&api).await?;
        let is_dangling =
            |network: &Network| !network.is_ingress() && !used_ids.contains(&network.id);
        networks
            .retain(|n| filters.match_any("dangling", |value| is_true(value) == is_dangling(n)));
    }
    networks.retain(|network| !network.is_pending_delete());
    // Predefined networks are never dangling.
    let is_dangling = |local: &Network| {
        !is_predefined(local) && api.containers().attached_containers(&local.id).is_empty()
    };
    let local_networks = local::all(&api).into_iter();
    networks.extend(
        local_networks
            .filter(|n| filters.match_any("dangling", |value| is_true(value) == is_dangling(n))),
    );
    let matches = compile_filters(&filters)?;
    Ok(Json(networks.iter().filter(|network| matches(network)).map(to_json).collect()))
}

fn is_predefined(network: &Network) -> bool {
    is_predefined_network(network.name())
}

/// Compiles the filters into a predicate.
fn compile_filters(filters: &Filters) -> Result<impl Fn(&Network) -> bool> {
    let (ids, names) = (filters.patterns("id")?, filters.patterns("name")?);
    Ok(move |network: &Network| {
        let driver = network.spec.as_ref().map_or("", |spec| &spec.driver);
        ids.matches(&network.id)
            && names.matches(network.name())
            && filters.match_any("driver", |expected| expected == driver)
            && filters.match_any("scope", |scope| scope == network.scope())
            && filters.match_any("type", |kind| (kind == "builtin") == is_predefined(network))
            && filters.match_labels("label", network.labels())
    })
}

/// Returns the IDs of the networks that services or non-terminal tasks use.
async fn used_networks(api: &Api) -> Result<HashSet<String>> {
    let services = call!(api, list_services, ListServicesRequest::default())?.services;
    let tasks = call!(api, list_tasks, ListTasksRequest::default())?.tasks;
    let targets = services.iter().flat_map(|s| s.networks()).map(|network| network.target.clone());
    let tasks = tasks.into_iter().filter(|task| !task.is_terminal());
    Ok(targets.chain(tasks.flat_map(|t| t.networks).map(|a| a.network_id)).collect())
}

/// Looks up a network by name or ID. Local networks take precedence over swarm-scoped networks.
async fn find(api: &Api, reference: &str, scope: &str) -> Result<Network> {
    let not_found = || Error::not_found(format!("network {reference} not found"));
    if matches!(scope, "" | "local")
        && let Some(network) = local::find(api, reference)
    {
        return Ok(network);
    }
    if !matches!(scope, "" | "swarm") {
        return Err(not_found());
    }
    let request = GetNetworkRequest { network: reference.to_owned() };
    match call!(api.client(), get_network, request) {
        Ok(response) => response.network.ok_or_else(not_found),
        Err(CallError::NotManager(_)) => {
            let assigned = (api.system_info().assignments)().networks.into_iter();
            let matches = |network: &Network| {
                network.name() == reference || network.id.starts_with(reference)
            };
            assigned.filter(matches).max_by_key(|n| n.name() == reference).ok_or_else(not_found)
        }
        Err(CallError::Rejected(status)) if status.code() == Code::NotFound => Err(not_found()),
        Err(error) => Err(error.into()),
    }
}

/// `GET /networks/{id}`
pub async fn inspect(
    State(api): State<Api>,
    Path(reference): Path<String>,
    query: Query,
) -> Result<Json<Value>> {
    let scope = query.get("scope");
    if scope == "swarm" && is_predefined_network(&reference) {
        return Ok(Json(predefined::swarm_scoped(&reference)));
    }
    let network = find(&api, &reference, scope).await?;
    if network.scope() == "local" {
        let mut details = to_json(&network);
        details["Containers"] = local::standalone_containers(&api, &network).into();
        return Ok(Json(details));
    }
    let nodes = match call!(api.client(), list_nodes, ListNodesRequest::default()) {
        Ok(response) => response.nodes,
        Err(CallError::NotManager(_)) => {
            let tasks = (api.system_info().assignments)().tasks;
            let tasks: Vec<Task> = tasks.iter().map(|task| Task::clone(task)).collect();
            let mut details = to_json(&network);
            details["Containers"] = attached_containers(&api, &network, &tasks);
            return Ok(Json(details));
        }
        Err(error) => return Err(error.into()),
    };
    let mut details = if query.flag("verbose") {
        inspect_verbose(&api, &network, &nodes).await?
    } else {
        to_json(&network)
    };
    details["Peers"] = peers(&network, &nodes);
    let info = api.client().node().info(InfoRequest {}).await?.into_inner();
    let request = ListTasksRequest { node_ids: vec![info.node_id], ..ListTasksRequest::default() };
    details["Containers"] =
        attached_containers(&api, &network, &call!(api, list_tasks, request)?.tasks);
    Ok(Json(details))
}

/// Returns the containers on this node that are attached to a swarm-scoped network. `tasks` are the node's tasks.
fn attached_containers(api: &Api, network: &Network, tasks: &[Task]) -> Value {
    let mut entries = containers(network, tasks);
    if let Some(entries) = entries.as_object_mut() {
        entries.extend(local::standalone_containers(api, network));
    }
    entries
}

/// Builds the verbose response, which covers the network's members on all nodes.
async fn inspect_verbose(api: &Api, network: &Network, nodes: &[Node]) -> Result<Value> {
    let services = call!(api, list_services, ListServicesRequest::default())?.services;
    let tasks = call!(api, list_tasks, ListTasksRequest::default())?.tasks;
    let diagnoses = if network.vni == 0 {
        Vec::new()
    } else {
        let request =
            DiagnoseNetworksRequest { networks: vec![network.id.clone()], refresh: false };
        let response = api.client().diagnostics().diagnose_networks(request).await;
        response?.into_inner().diagnoses
    };
    let members = Members { nodes, services: &services, tasks: &tasks, diagnoses: &diagnoses };
    Ok(verbose(network, &members))
}

/// `POST /networks/create`
pub async fn create(
    State(api): State<Api>,
    audit: AuditHandle,
    body: Fields,
) -> Result<(StatusCode, Json<Value>)> {
    let spec = match spec::parse(body)? {
        NetworkCreate::Swarm(spec) => spec,
        NetworkCreate::Local(config) => {
            audit.set_object(format!("network {}", config.name));
            api.deny_operator("managing a node-local network")?;
            let created = api.containers().create_network(config).await?;
            emit_event(&api, "create", &created.id, &created.name);
            return Ok((StatusCode::CREATED, Json(json!({"Id": created.id, "Warning": ""}))));
        }
    };
    audit.delegate_to_grpc();
    let request = CreateNetworkRequest { spec: Some(spec) };
    let created = call!(api, create_network, request)?;
    let id = created.network.unwrap_or_default().id;
    let body = json!({"Id": id, "Warning": created.warnings.join("; ")});
    Ok((StatusCode::CREATED, Json(body)))
}

/// `DELETE /networks/{id}`
pub async fn remove(
    State(api): State<Api>,
    audit: AuditHandle,
    Path(reference): Path<String>,
) -> Result<StatusCode> {
    let network = find(&api, &reference, "").await?;
    audit.set_object(format!("network {}", network.name()));
    if is_predefined(&network) {
        let name = network.name();
        let message = format!("{name} is a pre-defined network and cannot be removed");
        return Err(Error::new(StatusCode::FORBIDDEN, message));
    }
    if network.scope() == "local" {
        api.deny_operator("managing a node-local network")?;
        let removed = api.containers().remove_network(&network.id).await?;
        emit_event(&api, "destroy", &removed.id, &removed.name);
        return Ok(StatusCode::NO_CONTENT);
    }
    audit.delegate_to_grpc();
    call!(api, remove_network, RemoveNetworkRequest { network: network.id.clone() })?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /networks/{id}/connect`
pub async fn connect(
    State(api): State<Api>,
    audit: AuditHandle,
    Path(reference): Path<String>,
    body: Fields,
) -> Result<()> {
    let network = find(&api, &reference, "").await;
    connect::connect(&api, &audit, &reference, network, body).await
}

/// `POST /networks/{id}/disconnect`
pub async fn disconnect(
    State(api): State<Api>,
    audit: AuditHandle,
    Path(reference): Path<String>,
    body: Fields,
) -> Result<()> {
    let network = find(&api, &reference, "").await;
    connect::disconnect(&api, &audit, &reference, network, body).await
}

/// Removes unused networks. The managers determine whether a swarm-scoped network is in use, and reject its removal if so.
pub async fn prune(
    State(api): State<Api>,
    audit: AuditHandle,
    query: Query,
) -> Result<Json<Value>> {
    let filters = query.filters(&["label", "label!", "until"])?;
    let until = filters.until()?;
    let mut removed = Vec::new();
    let prunable = local::all(&api)
        .into_iter()
        .filter(|n| !is_predefined(n) && should_prune(n, &filters, until));
    for network in prunable {
        // Fails if a container is attached or the network was removed concurrently.
        if let Ok(deleted) = api.containers().remove_network(&network.id).await {
            emit_event(&api, "destroy", &deleted.id, &deleted.name);
            removed.push(deleted.name);
        }
    }
    // Audit only the local networks. The managers record the removal of each swarm-scoped network.
    audit.set_objects("network", &removed);
    for network in cluster_networks(&api).await?.iter().filter(|n| should_prune(n, &filters, until))
    {
        let request = RemoveNetworkRequest { network: network.id.clone() };
        match call!(api.client(), remove_network, request) {
            Ok(_) => removed.push(network.name().to_owned()),
            Err(CallError::Rejected(status)) if is_in_use_or_missing(status.code()) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Json(json!({ "NetworksDeleted": removed })))
}

/// Emits an event for a local network.
fn emit_event(api: &Api, action: &str, id: &str, name: &str) {
    let event = Event::local("network", action, id);
    api.events().emit(event.with("name", name).with("type", "bridge"));
}

/// Returns whether `code` indicates that the network is in use or already removed.
fn is_in_use_or_missing(code: Code) -> bool {
    matches!(code, Code::FailedPrecondition | Code::NotFound)
}

fn should_prune(network: &Network, filters: &Filters, until: Option<i64>) -> bool {
    let created_at = network.meta().and_then(|meta| meta.created_at.as_ref()).map(to_nanos);
    !network.is_ingress()
        && !network.is_pending_delete()
        && until.is_none_or(|until| created_at.is_some_and(|created_at| created_at < until))
        && filters.match_prune_labels(network.labels())
}

#[cfg(test)]
mod tests {
    use swarm_api::{Annotations, NetworkSpec};

    use super::*;

    fn network(name: &str, ingress: bool) -> Network {
        let labels = [("tier".to_owned(), "db".to_owned())].into();
        let annotations = Some(Annotations { name: name.into(), labels });
        let driver = "overlay".to_owned();
        let spec = NetworkSpec { annotations, driver, ingress, ..NetworkSpec::default() };
        Network { id: "abc123".into(), spec: Some(spec), ..Network::default() }
    }

    fn filters(json: &str) -> Filters {
        let allowed = ["driver", "id", "label", "label!", "name", "scope", "type"];
        Query::from_pairs(&[("filters", json)]).filters(&allowed).unwrap()
    }

    #[test]
    fn network_filters_match_docker() {
        let net = network("shop_net", false);
        for (filter, expected) in [
            (r#"{"name":["shop"]}"#, true),
            (r#"{"name":["^shop_net$"]}"#, true),
            (r#"{"name":["^shop$"]}"#, false),
            (r#"{"id":["abc"]}"#, true),
            (r#"{"type":["builtin"]}"#, false),
            (r#"{"scope":["swarm"],"driver":["overlay"],"label":["tier=db"]}"#, true),
            (r#"{"scope":["local"]}"#, false),
        ] {
            assert_eq!(compile_filters(&filters(filter)).unwrap()(&net), expected, "{filter}");
        }
        assert!(compile_filters(&filters(r#"{"type":["custom"]}"#)).unwrap()(&network(
            "ingress", true
        )));
    }

    #[test]
    fn prune_skips_ingress_and_filtered_networks() {
        assert!(should_prune(&network("a", false), &filters(""), None));
        assert!(!should_prune(&network("a", true), &filters(""), None));
        assert!(!should_prune(&network("a", false), &filters(r#"{"label!":["tier"]}"#), None));
        assert!(!should_prune(&network("a", false), &filters(r#"{"label":["zone"]}"#), None));
        assert!(!should_prune(&network("a", false), &filters(""), Some(1)));
    }
}
