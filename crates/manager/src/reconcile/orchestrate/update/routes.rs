//! Restores the routes of a service in an automatic rollback, which does not pass through the control API.

use swarm_api::route::RouteIndex;
use swarm_api::{Cluster, Service};

use crate::reconcile::pass::Pass;
use crate::route_state;

/// Updates the state that is derived from the routes and labels of `restored`, which replaces `failed`. Changes nothing and
/// returns the conflict if another service has taken over one of the routes.
pub fn restore(
    pass: &mut Pass<'_>,
    failed: &Service,
    restored: &mut Service,
) -> Result<(), String> {
    let routes = [failed, &*restored].map(|service| service.spec.as_ref().map(|s| &s.routes));
    let settings = pass.view.cluster().map(Cluster::http_settings).unwrap_or_default();
    if routes[0] == routes[1] && !settings.traefik_labels {
        return Ok(());
    }
    let changes = [(Some(failed), Some(&*restored))];
    let mut updated = vec![restored.clone()];
    let services = with_updates(pass, &updated);
    let translated = route_state::update_label_routes(&services, &settings, Some(&changes));
    merge(&mut updated, translated);
    let targets = route_state::update_auth_targets(&with_updates(pass, &updated));
    merge(&mut updated, targets);
    let index = RouteIndex::new(with_updates(pass, &updated).into_iter());
    if let Some(conflict) = updated.iter().find_map(|service| index.find_conflict(service)) {
        return Err(conflict.to_string());
    }
    for service in updated {
        if service.id == restored.id {
            *restored = service;
        } else {
            pass.put_service(service);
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
