//! Restores the routes of a service in an automatic rollback, which does not pass through the control API.

use swarm_api::{Cluster, HttpSettings, Network, Service};
use swarm_spec::route::RouteIndex;

use crate::http_port;
use crate::pass::Pass;

/// Updates the state that is derived from the routes and labels of `restored`, which replaces `failed`. Changes nothing and
/// returns the conflict if another service has taken over one of the routes, or if the ingress could not serve them.
pub fn restore(
    pass: &mut Pass<'_>,
    failed: &Service,
    restored: &mut Service,
) -> Result<(), String> {
    let routes = [failed, &*restored].map(|service| service.spec.as_ref().map(|s| &s.routes));
    let settings = pass.view.cluster().map(Cluster::http_settings).unwrap_or_default();
    let mut updated = vec![restored.clone()];
    if routes[0] != routes[1] || settings.traefik_labels {
        let changes = [(Some(failed), Some(&*restored))];
        let services = with_updates(pass, &updated);
        let translated =
            swarm_route_state::update_label_routes(&services, &settings, Some(&changes));
        merge(&mut updated, translated);
        let targets = swarm_route_state::update_auth_targets(&with_updates(pass, &updated));
        merge(&mut updated, targets);
        let index = RouteIndex::new(with_updates(pass, &updated).into_iter());
        if let Some(conflict) = updated.iter().find_map(|service| index.find_conflict(service)) {
            return Err(conflict.to_string());
        }
    }
    check_ingress(pass, &settings, &updated)?;
    for service in updated {
        if service.id == restored.id {
            *restored = service;
        } else {
            pass.put_service(service);
        }
    }
    Ok(())
}

/// Rejects routes without an ingress network, and new conflicts between published ports and the ports of the proxy.
fn check_ingress(
    pass: &Pass<'_>,
    settings: &HttpSettings,
    updated: &[Service],
) -> Result<(), String> {
    if updated.iter().any(Service::is_routed) && !pass.all_networks().any(Network::is_ingress) {
        return Err("the routes require an ingress network, which no longer exists".to_owned());
    }
    let services = with_updates(pass, updated);
    if !services.iter().any(|service| service.is_routed()) {
        return Ok(());
    }
    let had_routes = pass.all_services().any(Service::is_routed);
    let conflict = |service: &Service| http_port::find_conflict(pass.view, settings, service);
    for service in services {
        if let Some(port) = conflict(service)
            && (!had_routes || pass.service(&service.id).and_then(conflict) != Some(port))
        {
            let name = service.spec_name();
            return Err(format!("port {port} of service {name} conflicts with the HTTP ingress"));
        }
    }
    Ok(())
}

fn with_updates<'a>(pass: &'a Pass<'_>, updated: &'a [Service]) -> Vec<&'a Service> {
    let unchanged = pass.all_services().filter(|old| updated.iter().all(|new| new.id != old.id));
    unchanged.chain(updated).collect()
}

fn merge(updated: &mut Vec<Service>, newer: Vec<Service>) {
    updated.retain(|old| newer.iter().all(|new| new.id != old.id));
    updated.extend(newer);
}
