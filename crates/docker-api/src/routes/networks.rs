//! `/networks`: swarm-scoped and node-local networks. As in Docker, a non-manager node shows only
//! the networks on that node.

mod connect;
mod inspect;
pub mod local;
mod lookup;
mod predefined;
mod spec;

use std::collections::HashSet;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use swarm_api::Network;
use swarm_api::name::is_predefined_network;
use swarm_api::object::Stored;
use swarm_api::time::to_nanos;
use swarm_client::{CallError, call};
use swarm_docker_types::network::{NetworkCreate, NetworkCreated, NetworkInspect, NetworksPruned};
use swarm_docker_types::non_empty;
use swarm_rpc::{CreateNetworkRequest, RemoveNetworkRequest};
use swarm_spec::filter::{BOOL_VALUES, FilterSet, is_true};
use tonic::Code;

use crate::api::Api;
use crate::audit::AuditHandle;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::fields::Fields;
use crate::query::Query;
use crate::route::Path;

pub use self::inspect::inspect;
use self::lookup::{assigned_networks, cluster_networks, find, used_networks};
use self::spec::ScopedSpec;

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

    let mut networks = cluster_networks.unwrap_or_else(|| assigned_networks(&api));
    networks.extend(local::all(&api));

    let matches = compile_filters(&filters)?;
    networks.retain(|network| {
        matches(network)
            && filters.match_any("dangling", |value| {
                is_true(value) == is_dangling(&api, network, used_ids.as_ref())
            })
    });
    Ok(Json(networks.iter().map(NetworkInspect::from).collect()))
}

/// Returns whether a network is unused. `used_ids` has the swarm-scoped networks that are in use,
/// and is `None` on a worker, which lists only such networks.
fn is_dangling(api: &Api, network: &Network, used_ids: Option<&HashSet<String>>) -> bool {
    if is_predefined(network) || network.is_ingress() {
        return false;
    }
    if network.scope() == "local" {
        return api.containers().attached_containers(&network.id).is_empty();
    }
    used_ids.is_some_and(|ids| !ids.contains(&network.id))
}

fn is_predefined(network: &Network) -> bool {
    is_predefined_network(network.name())
}

/// Compiles the filters into a predicate.
fn compile_filters(filters: &FilterSet) -> Result<impl Fn(&Network) -> bool> {
    let ids = filters.patterns("id")?;
    let names = filters.patterns("name")?;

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

/// Creates a network. As in Docker, its name must differ from all networks that this node lists, in
/// either scope.
pub async fn create(
    State(api): State<Api>,
    audit: AuditHandle,
    body: Fields,
) -> Result<(StatusCode, Json<NetworkCreated>)> {
    let request: NetworkCreate = body.decode()?;
    audit.set_object(format!("network {}", request.name));
    ensure_not_predefined(&api, &request.name).await?;

    let config = api.containers().sandboxes().network_config(&request.config_from.network);
    let config = config.ok().map(|config| local::to_spec(&config.options, ""));

    let created = match spec::parse(request, config)? {
        ScopedSpec::Swarm(spec) => {
            let name = spec.annotations.as_ref().map_or("", |annotations| &annotations.name);
            ensure_name_is_unused(name, &local::all(&api))?;

            audit.delegate_to_grpc();
            let request = CreateNetworkRequest { spec: Some(spec) };
            let response =
                call!(api.client(), create_network, request).map_err(|error| match error {
                    // Unlike other cluster requests, this one is forbidden outside a manager in
                    // Docker.
                    CallError::NotManager(_) => {
                        Error { status: StatusCode::FORBIDDEN, ..error.into() }
                    }
                    error => error.into(),
                })?;
            let id = response.network.unwrap_or_default().id;
            NetworkCreated { id, warning: response.warnings.join("; ") }
        }
        ScopedSpec::Local(config) => {
            check_local_create(&api, &config.name).await?;
            let network = api.containers().create_network(config).await?;
            emit_event(&api, "create", &network.id, &network.name, network.driver());
            NetworkCreated { id: network.id, warning: String::new() }
        }
        ScopedSpec::ConfigOnly(config) => {
            check_local_create(&api, &config.name).await?;
            let config = api.containers().sandboxes().create_network_config(config).await?;
            emit_event(&api, "create", &config.id, &config.options.name, local::CONFIG_DRIVER);
            NetworkCreated { id: config.id, warning: String::new() }
        }
    };

    Ok((StatusCode::CREATED, Json(created)))
}

/// Rejects the name of a predefined network. On a manager, Docker reports a conflict with its
/// swarm-scoped counterpart.
async fn ensure_not_predefined(api: &Api, name: &str) -> Result<()> {
    if !is_predefined_network(name) {
        return Ok(());
    }

    if let Ok(Some(_)) = cluster_networks(api).await {
        ensure_name_is_unused(name, &predefined::all())?;
    }

    let message = format!("operation is not permitted on predefined {name} network");
    Err(Error::new(StatusCode::FORBIDDEN, message))
}

/// Checks that the caller may create a local network, and that no swarm-scoped network has its
/// name.
async fn check_local_create(api: &Api, name: &str) -> Result<()> {
    api.deny_operator("managing a node-local network")?;
    // Local networks must remain usable while the cluster is unavailable.
    let existing = cluster_networks(api).await.ok().flatten();
    ensure_name_is_unused(name, &existing.unwrap_or_else(|| assigned_networks(api)))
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
        local::remove(&api, &network).await?;
        let driver = network.spec.as_ref().map_or("", |spec| &spec.driver);
        emit_event(&api, "destroy", &network.id, network.name(), driver);
        return Ok(StatusCode::NO_CONTENT);
    }

    audit.delegate_to_grpc();
    call!(api, remove_network, RemoveNetworkRequest { network: network.id.clone() })
        .map_err(Error::with_rpc_code)?;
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

/// Removes the unused networks that the caller may remove. Only a manager removes swarm-scoped
/// networks.
pub async fn prune(
    State(api): State<Api>,
    audit: AuditHandle,
    query: Query,
) -> Result<Json<NetworksPruned>> {
    let filters = query.filters(&["label", "label!", "until"])?;
    let until = filters.until()?;
    let is_selected =
        |network: &Network| may_remove(&api, network) && should_prune(network, &filters, until);

    let mut removed = Vec::new();
    for network in local::all(&api).into_iter().filter(is_selected) {
        // Fails if a container is attached or the network was removed concurrently. As in Docker,
        // config-only networks remain.
        if let Ok(deleted) = api.containers().remove_network(&network.id).await {
            emit_event(&api, "destroy", &deleted.id, &deleted.name, deleted.driver());
            removed.push(deleted.name);
        }
    }

    // Audit only the local networks. The managers record the removal of each swarm-scoped network.
    audit.set_objects("network", &removed);
    api.events().emit(Event::for_prune("network", 0));

    for network in cluster_networks(&api).await?.into_iter().flatten().filter(is_selected) {
        let request = RemoveNetworkRequest { network: network.id.clone() };
        match call!(api.client(), remove_network, request) {
            Ok(_) => removed.push(network.name().to_owned()),
            // The managers determine whether the network is in use.
            Err(CallError::Rejected(status)) if is_in_use_or_missing(status.code()) => {}
            Err(error) => return Err(error.into()),
        }
    }

    Ok(Json(NetworksPruned { networks_deleted: non_empty(removed) }))
}

/// Returns whether the caller may remove the network. Operators may remove only swarm-scoped
/// networks of their stacks.
fn may_remove(api: &Api, network: &Network) -> bool {
    let annotations = network.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    api.user().is_none_or(|user| {
        user.is_admin()
            || (network.scope() == "swarm" && user.client.may_change_object(annotations))
    })
}

/// Emits an event for a local network.
fn emit_event(api: &Api, action: &str, id: &str, name: &str, driver: &str) {
    let event = Event::local("network", action, id);
    api.events().emit(event.with("name", name).with("type", driver));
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
