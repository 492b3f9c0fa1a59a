//! `/networks`: those of the cluster, and those of this node alone. A node that manages nothing shows only these, as Docker does.

mod built_in;
mod connect;
mod own;
mod spec;

use std::collections::HashSet;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Json;
use axum::routing::{get, post};
use serde_json::{Value, json};
use swarm_api::name::is_node_network;
use swarm_api::object::Stored;
use swarm_api::time::to_nanos;
use swarm_api::{
    CreateNetworkRequest, ExamineNetworksRequest, GetNetworkRequest, InfoRequest,
    ListNetworksRequest, ListNodesRequest, ListServicesRequest, ListTasksRequest, Network, Node,
    RemoveNetworkRequest, Task,
};
use swarm_client::{CallError, ask};
use swarm_docker_json::network::{Members, containers, network as shown, peers, verbose};
use tonic::Code;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::fields::Fields;
use crate::query::{Filters, Query, TRUTH, is_true};
use crate::record::Audit;

use self::spec::Wanted;

/// The calls of this module.
pub fn routes() -> Router<Api> {
    Router::new()
        .route("/networks", get(list))
        .route("/networks/create", post(create))
        .route("/networks/prune", post(prune))
        .route("/networks/{id}", get(inspect).delete(remove))
        .route("/networks/{id}/connect", post(connect))
        .route("/networks/{id}/disconnect", post(disconnect))
}

/// The cluster's networks; on a node that is no manager, those that it is in.
async fn of_cluster(api: &Api) -> Result<Vec<Network>> {
    match ask!(api.client(), list_networks, ListNetworksRequest::default()) {
        Ok(answer) => Ok(answer.networks),
        Err(CallError::NotManager(_)) => Ok((api.facts().assigned)().networks),
        Err(error) => Err(error.into()),
    }
}

async fn list(State(api): State<Api>, query: Query) -> Result<Json<Value>> {
    let known = ["dangling", "driver", "id", "label", "name", "scope", "type"];
    let filters = query.filters(&known)?;
    filters.check(&[("type", &["custom", "builtin"]), ("dangling", TRUTH)])?;
    let mut networks = of_cluster(&api).await?;
    if !filters.of("dangling").is_empty() && !networks.is_empty() {
        let used = used(&api).await?;
        let dangles = |network: &Network| !network.is_ingress() && !used.contains(&network.id);
        networks.retain(|n| filters.allow("dangling", |value| is_true(value) == dangles(n)));
    }
    networks.retain(|network| !network.is_pending_delete());
    // Nobody can do without those that every node has.
    let dangles = |own: &Network| !is_built_in(own) && api.containers().members(&own.id).is_empty();
    let own = own::all(&api).into_iter();
    networks
        .extend(own.filter(|n| filters.allow("dangling", |value| is_true(value) == dangles(n))));
    let passes = matcher(&filters)?;
    Ok(Json(networks.iter().filter(|network| passes(network)).map(shown).collect()))
}

fn is_built_in(network: &Network) -> bool {
    is_node_network(network.name())
}

/// Compiles the filters into a predicate.
fn matcher(filters: &Filters) -> Result<impl Fn(&Network) -> bool> {
    let (ids, names) = (filters.patterns("id")?, filters.patterns("name")?);
    Ok(move |network: &Network| {
        let driver = network.spec.as_ref().map_or("", |spec| &spec.driver);
        ids.matches(&network.id)
            && names.matches(network.name())
            && filters.allow("driver", |wanted| wanted == driver)
            && filters.allow("scope", |scope| scope == network.scope())
            && filters.allow("type", |kind| (kind == "builtin") == is_built_in(network))
            && filters.have_labels("label", network.labels())
    })
}

/// Ids of the networks that services or connected tasks are in.
async fn used(api: &Api) -> Result<HashSet<String>> {
    let services = ask!(api, list_services, ListServicesRequest::default())?.services;
    let tasks = ask!(api, list_tasks, ListTasksRequest::default())?.tasks;
    let wanted = services.iter().flat_map(|s| s.networks()).map(|network| network.target.clone());
    let tasks = tasks.into_iter().filter(|task| !task.is_terminal());
    Ok(wanted.chain(tasks.flat_map(|t| t.networks).map(|a| a.network_id)).collect())
}

/// The network that is meant: one of this node before one of the cluster.
async fn find(api: &Api, reference: &str, scope: &str) -> Result<Network> {
    let missing = || Error::not_found(format!("network {reference} not found"));
    if matches!(scope, "" | "local")
        && let Some(network) = own::find(api, reference)
    {
        return Ok(network);
    }
    if !matches!(scope, "" | "swarm") {
        return Err(missing());
    }
    let request = GetNetworkRequest { network: reference.to_owned() };
    match ask!(api.client(), get_network, request) {
        Ok(answer) => answer.network.ok_or_else(missing),
        Err(CallError::NotManager(_)) => {
            let known = (api.facts().assigned)().networks.into_iter();
            let is_meant = |network: &Network| {
                network.name() == reference || network.id.starts_with(reference)
            };
            known.filter(is_meant).max_by_key(|n| n.name() == reference).ok_or_else(missing)
        }
        Err(CallError::Refused(status)) if status.code() == Code::NotFound => Err(missing()),
        Err(error) => Err(error.into()),
    }
}

async fn inspect(
    State(api): State<Api>,
    Path(reference): Path<String>,
    query: Query,
) -> Result<Json<Value>> {
    let scope = query.text("scope");
    if scope == "swarm" && is_node_network(&reference) {
        return Ok(Json(built_in::of_swarm(&reference)));
    }
    let network = find(&api, &reference, scope).await?;
    if network.scope() == "local" {
        let mut whole = shown(&network);
        whole["Containers"] = own::members(&api, &network).into();
        return Ok(Json(whole));
    }
    let nodes = match ask!(api.client(), list_nodes, ListNodesRequest::default()) {
        Ok(answer) => answer.nodes,
        Err(CallError::NotManager(_)) => {
            let tasks = (api.facts().assigned)().tasks;
            let tasks: Vec<Task> = tasks.iter().map(|task| Task::clone(task)).collect();
            let mut whole = shown(&network);
            whole["Containers"] = members(&api, &network, &tasks);
            return Ok(Json(whole));
        }
        Err(error) => return Err(error.into()),
    };
    let mut whole = if query.flag("verbose") {
        in_whole(&api, &network, &nodes).await?
    } else {
        shown(&network)
    };
    whole["Peers"] = peers(&network, &nodes);
    let info = api.client().node().info(InfoRequest {}).await?.into_inner();
    let here = ListTasksRequest { node_ids: vec![info.node_id], ..ListTasksRequest::default() };
    whole["Containers"] = members(&api, &network, &ask!(api, list_tasks, here)?.tasks);
    Ok(Json(whole))
}

/// The containers of this node in a network of the cluster, of which these are the tasks.
fn members(api: &Api, network: &Network, tasks: &[Task]) -> Value {
    let mut all = containers(network, tasks);
    if let Some(all) = all.as_object_mut() {
        all.extend(own::members(api, network));
    }
    all
}

/// With all that is in it on all nodes.
async fn in_whole(api: &Api, network: &Network, nodes: &[Node]) -> Result<Value> {
    let services = ask!(api, list_services, ListServicesRequest::default())?.services;
    let tasks = ask!(api, list_tasks, ListTasksRequest::default())?.tasks;
    let examined = if network.vni == 0 {
        Vec::new()
    } else {
        let request = ExamineNetworksRequest { networks: vec![network.id.clone()], fresh: false };
        let answer = api.client().examination().examine_networks(request).await;
        answer?.into_inner().examined
    };
    let members = Members { nodes, services: &services, tasks: &tasks, examined: &examined };
    Ok(verbose(network, &members))
}

async fn create(
    State(api): State<Api>,
    audit: Audit,
    body: Fields,
) -> Result<(StatusCode, Json<Value>)> {
    let spec = match spec::read(body)? {
        Wanted::OfCluster(spec) => spec,
        Wanted::OfNode(wanted) => {
            audit.set_object(format!("network {}", wanted.name));
            api.refuse_operator("a network of this node")?;
            let made = api.containers().create_network(wanted).await?;
            tell(&api, "create", &made.id, &made.name);
            return Ok((StatusCode::CREATED, Json(json!({"Id": made.id, "Warning": ""}))));
        }
    };
    audit.delegate();
    let request = CreateNetworkRequest { spec: Some(spec) };
    let made = ask!(api, create_network, request)?;
    let id = made.network.unwrap_or_default().id;
    let body = json!({"Id": id, "Warning": made.warnings.join("; ")});
    Ok((StatusCode::CREATED, Json(body)))
}

async fn remove(
    State(api): State<Api>,
    audit: Audit,
    Path(reference): Path<String>,
) -> Result<StatusCode> {
    let network = find(&api, &reference, "").await?;
    audit.set_object(format!("network {}", network.name()));
    if is_built_in(&network) {
        let name = network.name();
        let text = format!("{name} is a pre-defined network and cannot be removed");
        return Err(Error::new(StatusCode::FORBIDDEN, text));
    }
    if network.scope() == "local" {
        api.refuse_operator("a network of this node")?;
        let removed = api.containers().remove_network(&network.id).await?;
        tell(&api, "destroy", &removed.id, &removed.name);
        return Ok(StatusCode::NO_CONTENT);
    }
    audit.delegate();
    ask!(api, remove_network, RemoveNetworkRequest { network: network.id.clone() })?;
    Ok(StatusCode::NO_CONTENT)
}

async fn connect(
    State(api): State<Api>,
    audit: Audit,
    Path(reference): Path<String>,
    body: Fields,
) -> Result<()> {
    let network = find(&api, &reference, "").await;
    connect::connect(&api, &audit, &reference, network, body).await
}

async fn disconnect(
    State(api): State<Api>,
    audit: Audit,
    Path(reference): Path<String>,
    body: Fields,
) -> Result<()> {
    let network = find(&api, &reference, "").await;
    connect::disconnect(&api, &audit, &reference, network, body).await
}

/// Removes what is not used. The managers know best what is: they refuse to remove it.
async fn prune(State(api): State<Api>, audit: Audit, query: Query) -> Result<Json<Value>> {
    let filters = query.filters(&["label", "label!", "until"])?;
    let until = filters.until()?;
    let mut removed = Vec::new();
    let own = own::all(&api).into_iter().filter(|n| !is_built_in(n) && goes(n, &filters, until));
    for network in own {
        // A container is in it, or it was removed meanwhile.
        if let Ok(gone) = api.containers().remove_network(&network.id).await {
            tell(&api, "destroy", &gone.id, &gone.name);
            removed.push(gone.name);
        }
    }
    // The managers record the removal of each cluster network.
    audit.set_objects("network", &removed);
    for network in of_cluster(&api).await?.iter().filter(|n| goes(n, &filters, until)) {
        let request = RemoveNetworkRequest { network: network.id.clone() };
        match ask!(api.client(), remove_network, request) {
            Ok(_) => removed.push(network.name().to_owned()),
            Err(CallError::Refused(status)) if is_kept(status.code()) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Json(json!({ "NetworksDeleted": removed })))
}

/// Tells those who listen of a change to a network of this node.
fn tell(api: &Api, action: &str, id: &str, name: &str) {
    let event = Event::here("network", action, id);
    api.events().tell(event.with("name", name).with("type", "bridge"));
}

/// It is used, or was removed meanwhile.
fn is_kept(code: Code) -> bool {
    matches!(code, Code::FailedPrecondition | Code::NotFound)
}

fn goes(network: &Network, filters: &Filters, until: Option<i64>) -> bool {
    let made = network.meta().and_then(|meta| meta.created_at.as_ref()).map(to_nanos);
    !network.is_ingress()
        && !network.is_pending_delete()
        && until.is_none_or(|until| made.is_some_and(|made| made < until))
        && filters.prune_labels(network.labels())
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
        let known = ["driver", "id", "label", "label!", "name", "scope", "type"];
        Query::of(&[("filters", json)]).filters(&known).unwrap()
    }

    #[test]
    fn networks_are_filtered_as_docker_does() {
        let net = network("shop_net", false);
        for (filter, shown) in [
            (r#"{"name":["shop"]}"#, true),
            (r#"{"name":["^shop_net$"]}"#, true),
            (r#"{"name":["^shop$"]}"#, false),
            (r#"{"id":["abc"]}"#, true),
            (r#"{"type":["builtin"]}"#, false),
            (r#"{"scope":["swarm"],"driver":["overlay"],"label":["tier=db"]}"#, true),
            (r#"{"scope":["local"]}"#, false),
        ] {
            assert_eq!(matcher(&filters(filter)).unwrap()(&net), shown, "{filter}");
        }
        assert!(matcher(&filters(r#"{"type":["custom"]}"#)).unwrap()(&network("ingress", true)));
    }

    #[test]
    fn the_ingress_network_and_what_is_filtered_are_not_pruned() {
        assert!(goes(&network("a", false), &filters(""), None));
        assert!(!goes(&network("a", true), &filters(""), None));
        assert!(!goes(&network("a", false), &filters(r#"{"label!":["tier"]}"#), None));
        assert!(!goes(&network("a", false), &filters(r#"{"label":["zone"]}"#), None));
        assert!(!goes(&network("a", false), &filters(""), Some(1)));
    }
}
