//! `/networks`: swarm-scoped and node-local networks. As in Docker, a non-manager node shows only the networks on that node.

mod connect;
mod local;
mod predefined;
mod spec;

use std::collections::HashSet;
use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use swarm_api::filter::{BOOL_VALUES, FilterSet, is_true};
use swarm_api::name::is_predefined_network;
use swarm_api::object::Stored;
use swarm_api::time::to_nanos;
use swarm_api::{
    CreateNetworkRequest, DiagnoseNetworksRequest, GetNetworkRequest, InfoRequest,
    ListNetworksRequest, ListNodesRequest, ListServicesRequest, ListTasksRequest, Network, Node,
    RemoveNetworkRequest,
};
use swarm_client::{CallError, call};
use swarm_docker_types::network::{
    Members, NetworkCreated, NetworkInspect, NetworksPruned, containers, peers,
};
use tonic::Code;

use crate::api::Api;
use crate::audit::AuditHandle;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::fields::Fields;
use crate::query::Query;
use crate::route::Path;

use self::spec::ScopedSpec;

/// Lists the swarm-scoped networks. Returns `None` if this node is not a manager.
async fn cluster_networks(api: &Api) -> Result<Option<Vec<Network>>> {
    match call!(api.client(), list_networks, ListNetworksRequest::default()) {
        Ok(response) => {
            Ok(Some(response.networks.into_iter().filter(|n| !n.is_pending_delete()).collect()))
        }
        Err(CallError::NotManager(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Lists the swarm-scoped networks that are in use on this node.
fn assigned_networks(api: &Api) -> Vec<Network> {
    let networks = (api.system_info().assignments)().networks;
    networks.into_iter().filter(|network| !network.is_pending_delete()).collect()
}

/// `GET /networks`
pub async fn list(State(api): State<Api>, query: Query) -> Result<Json<Vec<NetworkInspect>>> {
    let allowed = ["dangling", "driver", "id", "label", "name", "scope", "type"];
    let filters = query.filters(&allowed)?;
    filters.validate(&[("type", &["custom", "builtin"]), ("dangling", BOOL_VALUES)])?;
    let cluster_networks = cluster_networks(&api).await?;
    let used_ids = match cluster_networks {
        Some(_) if !filters.values("dangling").is_empty() => Some(used_networks(&api).await?),
        _ => None,
    };
    let is_dangling = |network: &Network| match network.scope() {
        _ if is_predefined(network) || network.is_ingress() => false,
        "local" => api.containers().attached_containers(&network.id).is_empty(),
        // A worker lists only networks that are in use.
        _ => used_ids.as_ref().is_some_and(|ids| !ids.contains(&network.id)),
    };
    let mut networks = cluster_networks.unwrap_or_else(|| assigned_networks(&api));
    networks.extend(local::all(&api));
    let matches = compile_filters(&filters)?;
    networks.retain(|n| {
        matches(n) && filters.match_any("dangling", |value| is_true(value) == is_dangling(n))
    });
    Ok(Json(networks.iter().map(NetworkInspect::from).collect()))
}

fn is_predefined(network: &Network) -> bool {
    is_predefined_network(network.name())
}

/// Compiles the filters into a predicate.
fn compile_filters(filters: &FilterSet) -> Result<impl Fn(&Network) -> bool> {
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

/// Returns the IDs of the swarm-scoped networks that services, non-terminal tasks or standalone containers use.
async fn used_networks(api: &Api) -> Result<HashSet<String>> {
    let services = call!(api, list_services, ListServicesRequest::default())?.services;
    let tasks = call!(api, list_tasks, ListTasksRequest::default())?.tasks;
    let nodes = call!(api, list_nodes, ListNodesRequest::default())?.nodes;
    let targets = services.iter().flat_map(|s| s.networks()).map(|network| network.target.clone());
    let tasks = tasks.into_iter().filter(|task| !task.is_terminal());
    let containers = nodes.into_iter().flat_map(|n| n.container_attachments).map(|a| a.network_id);
    Ok(targets
        .chain(tasks.flat_map(|t| t.networks).map(|a| a.network_id))
        .chain(containers)
        .collect())
}

/// Looks up a network. In order of precedence, `reference` is the name or ID of a local network, a reference to a
/// swarm-scoped network, or an ID prefix of a local network. A name such as `db` is also a valid ID prefix.
async fn find(api: &Api, reference: &str, scope: &str) -> Result<Network> {
    let local = local::find(api, reference).filter(|_| matches!(scope, "" | "local"));
    let is_exact = local.as_ref().is_some_and(|n| n.name() == reference || n.id == reference);
    let found = if is_exact || !matches!(scope, "" | "swarm") {
        local
    } else {
        match find_swarm_scoped(api, reference).await {
            Err(_) if local.is_some() => local,
            result => result?.or(local),
        }
    };
    found.ok_or_else(|| Error::not_found(format!("network {reference} not found")))
}

async fn find_swarm_scoped(api: &Api, reference: &str) -> Result<Option<Network>> {
    let request = GetNetworkRequest { network: reference.to_owned() };
    match call!(api.client(), get_network, request) {
        Ok(response) => Ok(response.network),
        Err(CallError::NotManager(_)) => {
            let assigned = (api.system_info().assignments)().networks.into_iter();
            let matches = |n: &Network| n.name() == reference || n.id.starts_with(reference);
            Ok(assigned.filter(matches).max_by_key(|n| n.name() == reference))
        }
        Err(CallError::Rejected(status)) if status.code() == Code::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// `GET /networks/{id}`
pub async fn inspect(
    State(api): State<Api>,
    Path(reference): Path<String>,
    query: Query,
) -> Result<Json<NetworkInspect>> {
    let scope = query.get("scope");
    if scope == "swarm" && is_predefined_network(&reference) {
        return Ok(Json(predefined::swarm_scoped(&reference)));
    }
    let network = find(&api, &reference, scope).await?;
    let mut details = match network.scope() {
        "local" => NetworkInspect::from(&network),
        _ => inspect_swarm_scoped(&api, &network, query.flag("verbose")).await?,
    };
    details.containers.get_or_insert_default().extend(local::standalone_containers(&api, &network));
    Ok(Json(details))
}

/// Returns a swarm-scoped network with the task containers on this node. Only a manager can add its other members.
async fn inspect_swarm_scoped(
    api: &Api,
    network: &Network,
    verbose: bool,
) -> Result<NetworkInspect> {
    let nodes = match call!(api.client(), list_nodes, ListNodesRequest::default()) {
        Ok(response) => response.nodes,
        Err(CallError::NotManager(_)) => {
            let tasks = (api.system_info().assignments)().tasks;
            let containers = Some(containers(network, tasks.iter().map(Arc::as_ref)));
            return Ok(NetworkInspect { containers, ..network.into() });
        }
        Err(error) => return Err(error.into()),
    };
    let details = if verbose {
        inspect_verbose(api, network, &nodes).await?
    } else {
        NetworkInspect { peers: Some(peers(network, &nodes)), ..network.into() }
    };
    let info = api.client().node().info(InfoRequest {}).await?.into_inner();
    let request = ListTasksRequest { node_ids: vec![info.node_id], ..ListTasksRequest::default() };
    let tasks = call!(api, list_tasks, request)?.tasks;
    Ok(NetworkInspect { containers: Some(containers(network, &tasks)), ..details })
}

/// Builds the verbose response, which covers the network's members on all nodes.
async fn inspect_verbose(api: &Api, network: &Network, nodes: &[Node]) -> Result<NetworkInspect> {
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
    Ok(NetworkInspect::verbose(network, &members))
}

/// Creates a network. As in Docker, its name must differ from all networks that this node lists, in either scope.
pub async fn create(
    State(api): State<Api>,
    audit: AuditHandle,
    body: Fields,
) -> Result<(StatusCode, Json<NetworkCreated>)> {
    let created = match spec::parse(body)? {
        ScopedSpec::Swarm(spec) => {
            let name = spec.annotations.as_ref().map_or("", |annotations| &annotations.name);
            audit.set_object(format!("network {name}"));
            ensure_name_is_unused(name, &local::all(&api))?;
            audit.delegate_to_grpc();
            let request = CreateNetworkRequest { spec: Some(spec) };
            let response = call!(api, create_network, request)?;
            let id = response.network.unwrap_or_default().id;
            NetworkCreated { id, warning: response.warnings.join("; ") }
        }
        ScopedSpec::Local(config) => {
            audit.set_object(format!("network {}", config.name));
            api.deny_operator("managing a node-local network")?;
            // Local networks must remain usable while the cluster is unavailable.
            let existing = cluster_networks(&api).await.ok().flatten();
            ensure_name_is_unused(
                &config.name,
                &existing.unwrap_or_else(|| assigned_networks(&api)),
            )?;
            let network = api.containers().create_network(config).await?;
            emit_event(&api, "create", &network.id, &network.name);
            NetworkCreated { id: network.id, warning: String::new() }
        }
    };
    Ok((StatusCode::CREATED, Json(created)))
}

fn ensure_name_is_unused(name: &str, networks: &[Network]) -> Result<()> {
    if networks.iter().any(|network| network.name() == name) {
        let message = format!("network with name {name} already exists");
        return Err(Error::new(StatusCode::CONFLICT, message));
    }
    Ok(())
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

/// Removes the unused networks that the caller may remove. Only a manager removes swarm-scoped networks.
pub async fn prune(
    State(api): State<Api>,
    audit: AuditHandle,
    query: Query,
) -> Result<Json<NetworksPruned>> {
    let filters = query.filters(&["label", "label!", "until"])?;
    let until = filters.until()?;
    let is_selected = |n: &Network| may_remove(&api, n) && should_prune(n, &filters, until);
    let mut removed = Vec::new();
    for network in local::all(&api).into_iter().filter(is_selected) {
        // Fails if a container is attached or the network was removed concurrently.
        if let Ok(deleted) = api.containers().remove_network(&network.id).await {
            emit_event(&api, "destroy", &deleted.id, &deleted.name);
            removed.push(deleted.name);
        }
    }
    // Audit only the local networks. The managers record the removal of each swarm-scoped network.
    audit.set_objects("network", &removed);
    for network in cluster_networks(&api).await?.into_iter().flatten().filter(is_selected) {
        let request = RemoveNetworkRequest { network: network.id.clone() };
        match call!(api.client(), remove_network, request) {
            Ok(_) => removed.push(network.name().to_owned()),
            // The managers determine whether the network is in use.
            Err(CallError::Rejected(status)) if is_in_use_or_missing(status.code()) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Json(NetworksPruned { networks_deleted: removed }))
}

/// Returns whether the caller may remove the network. Operators may remove only swarm-scoped networks of their stacks.
fn may_remove(api: &Api, network: &Network) -> bool {
    let annotations = network.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    api.user().is_none_or(|user| {
        user.is_admin()
            || (network.scope() == "swarm" && user.client.may_change_object(annotations))
    })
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

fn should_prune(network: &Network, filters: &FilterSet, until: Option<i64>) -> bool {
    let created_at = network.meta().and_then(|meta| meta.created_at.as_ref()).map(to_nanos);
    !network.is_ingress()
        && !is_predefined(network)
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

    fn filters(json: &str) -> FilterSet {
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
