//! Admission of HTTP routes. It inspects the writes of a transaction, so it applies to every RPC,
//! and to the final state: a deployment can move a route from one service to another. See
//! `docs/design/http-ingress.md`.

mod ports;
mod protection;
mod references;
pub(crate) mod sites;

use swarm_access::error::ApiError;
use swarm_api::ingress::route::effective_routes;
use swarm_api::object::Stored;
use swarm_api::stack::stack_of;
use swarm_api::{ApiClient, Cluster, HttpSettings, Network, Service};
use swarm_control::operator::ownership::stack_name;
use swarm_control::write::Locate;
use swarm_raft_store::Transaction;
use swarm_route_state::ServiceChange;
use swarm_spec::route::{Conflict, RouteIndex};

/// Maximum number of conflicts in one error.
const MAX_REPORTED_CONFLICTS: usize = 10;

/// Updates the state that is derived from routes, and rejects the transaction if a route cannot be
/// served.
pub fn admit(
    client: Option<&ApiClient>,
    tx: &mut Transaction,
    locate: Locate<'_>,
) -> Result<(), ApiError> {
    references::check_changed_secrets(client, tx)?;
    let claims_ports = previous_settings(tx).is_some() || starts_proxy_for_ui(tx);
    if tx.changes::<Service>().next().is_none() && !claims_ports {
        return Ok(());
    }

    if previous_settings(tx).is_some()
        || tx.changes::<Service>().any(swarm_route_state::is_affected_by)
    {
        translate_labels(tx)?;
        attach_services(tx)?;
    }

    let tx = &*tx;
    let changed: Vec<(Option<&Service>, &Service)> = tx
        .changes::<Service>()
        .filter_map(|(before, after)| Some((before, after?)))
        .filter(|(before, after)| has_new_routes(*before, after))
        .collect();

    protection::check_converted_labels(&changed, locate)?;
    protection::check_unread_config(tx)?;
    check_autoscaled_services(tx, locate)?;
    check_ingress_network(tx, &changed)?;
    check_conflicts(tx, &changed, locate)?;
    references::check(client, tx.view(), &changed, locate)?;
    sites::check(tx.view(), &changed, locate)?;
    ports::check(tx, claims_ports, locate)
}

/// Keeps the routes of restricted stacks away from the hostname of the web UI. On port 443, such a
/// route would get the cookies of admins, and the passwords that their browsers fill in.
pub fn check_ui_host(tx: &Transaction) -> Result<(), ApiError> {
    let Some(host) = ui_host(tx.view().cluster()) else { return Ok(()) };
    let takes_host = |service: &Service| {
        let mut patterns = effective_routes(service).iter().map(|route| route.host.as_str());
        service.is_restricted() && patterns.any(|pattern| matches_host(pattern, host))
    };

    let is_new_host = tx.changes::<Cluster>().any(|(before, _)| ui_host(before) != Some(host));
    let found = if is_new_host {
        tx.view().all::<Service>().find(|service| takes_host(service))
    } else {
        let changes = tx.changes::<Service>().filter(|(before, _)| !before.is_some_and(takes_host));
        changes.filter_map(|(_, after)| after).find(|service| takes_host(service))
    };

    let Some(service) = found else { return Ok(()) };
    Err(ApiError::Conflict(format!(
        "service {} is in a restricted stack, and has a route that matches {host}, the hostname of \
         the web UI: change the route, or the hostname with 'swarmctl ui enable'",
        service.name()
    )))
}

fn ui_host(cluster: Option<&Cluster>) -> Option<&str> {
    cluster?.ui_site().map(|(host, _)| host)
}

/// Returns whether the host of a route, such as `*.example.com`, matches `host`.
fn matches_host(pattern: &str, host: &str) -> bool {
    pattern.strip_prefix('*').map_or(pattern == host, |suffix| host.ends_with(suffix))
}

fn starts_proxy_for_ui(tx: &Transaction) -> bool {
    tx.changes::<Cluster>().any(|(before, after)| {
        after.is_some_and(Cluster::ui_needs_proxy) && !before.is_some_and(Cluster::ui_needs_proxy)
    })
}

/// Returns the HTTP settings before the transaction, if it changes them.
fn previous_settings(tx: &Transaction) -> Option<HttpSettings> {
    let (before, after) = tx.changes::<Cluster>().next()?;
    let before = before?.http_settings();
    (before != after?.http_settings()).then_some(before)
}

fn has_new_routes(before: Option<&Service>, after: &Service) -> bool {
    let is_unchanged = before.is_some_and(|before| {
        effective_routes(before) == effective_routes(after)
            && stack_name(before) == stack_name(after)
    });
    after.is_routed() && !is_unchanged
}

/// Updates the routes that services derive from their Traefik labels.
fn translate_labels(tx: &mut Transaction) -> Result<(), ApiError> {
    let settings = tx.view().cluster().map(Cluster::http_settings).unwrap_or_default();
    let services: Vec<&Service> = tx.view().all().collect();
    let changes: Vec<ServiceChange<'_>> = tx.changes().collect();

    if let Some(traefik) = swarm_route_state::lost_restrictions(&services, &settings, &changes) {
        return Err(ApiError::Conflict(format!(
            "the middleware, TLS options or constraints in the Traefik flags of service {} protect \
             the routes of other services: remove these flags first, or scale the service to 0",
            traefik.name()
        )));
    }

    // New settings can change the routes of any service.
    let changes_only = previous_settings(tx).is_none().then_some(changes.as_slice());
    for service in swarm_route_state::update_label_routes(&services, &settings, changes_only) {
        tx.update(service)?;
    }
    Ok(())
}

/// Updates which services are targets of forward authentication, and replaces the tasks that must
/// pass their ports to the ingress or take them back.
fn attach_services(tx: &mut Transaction) -> Result<(), ApiError> {
    let services: Vec<&Service> = tx.view().all().collect();
    for target in swarm_route_state::update_auth_targets(&services) {
        tx.update(target)?;
    }

    let mut replaced = Vec::new();
    for change in tx.changes::<Service>() {
        let (Some(before), Some(after)) = change else { continue };
        if after.ports() != before.ports() {
            let mut after = after.clone();
            if swarm_route_state::replace_tasks_for_ports(before, &mut after) {
                replaced.push(after);
            }
        }
    }

    for service in replaced {
        tx.update(service)?;
    }
    Ok(())
}

/// Rejects a new or changed spec that is scaled by requests, but cannot receive any.
fn check_autoscaled_services(tx: &Transaction, locate: Locate<'_>) -> Result<(), ApiError> {
    for (before, after) in tx.changes::<Service>() {
        let Some(service) = after else { continue };
        if service.autoscale().is_some_and(|rule| rule.uses_requests())
            && !service.is_routed()
            && before.is_none_or(|before| before.spec != service.spec)
        {
            let message = format!(
                "service {}: autoscale with rps or min 0 requires an HTTP route",
                service.name()
            );
            return Err(ApiError::Invalid(message).at(&locate(&service.id)));
        }
    }
    Ok(())
}

fn check_ingress_network(
    tx: &Transaction,
    changed: &[(Option<&Service>, &Service)],
) -> Result<(), ApiError> {
    let Some((_, service)) = changed.first() else { return Ok(()) };
    if tx.view().all::<Network>().any(Network::is_ingress) {
        return Ok(());
    }

    Err(ApiError::Conflict(format!(
        "service {} has routes, but no ingress network is present: create one with 'swarmctl \
         network create --ingress ingress'",
        service.name()
    )))
}

fn check_conflicts(
    tx: &Transaction,
    changed: &[(Option<&Service>, &Service)],
    locate: Locate<'_>,
) -> Result<(), ApiError> {
    if changed.is_empty() {
        return Ok(());
    }

    let index = RouteIndex::new(tx.view().all::<Service>());
    let conflicts = changed.iter().filter_map(|(_, service)| index.find_conflict(service));

    let mut reported_pairs = Vec::new();
    let mut messages = Vec::new();
    for conflict in conflicts.take(MAX_REPORTED_CONFLICTS) {
        // If both services have changed, their conflict is found twice.
        let id = &conflict.route.0.id;
        let other_id = &conflict.other.0.id;
        if !reported_pairs.contains(&(other_id, id)) {
            reported_pairs.push((id, other_id));
            messages.push(ApiError::Conflict(describe(&conflict)).at(&locate(id)).to_string());
        }
    }

    if messages.is_empty() { Ok(()) } else { Err(ApiError::Conflict(messages.join("\n"))) }
}

/// Describes a conflict, with a remedy if the host has another owner.
fn describe(conflict: &Conflict<'_>) -> String {
    let (service, _) = conflict.route;
    let (other_service, other_route) = conflict.other;
    let host = &other_route.host;
    if host.is_empty() || stack_of(service) == stack_of(other_service) {
        return conflict.to_string();
    }

    format!("{conflict}\n    use another host, or first remove all routes for {host}")
}
