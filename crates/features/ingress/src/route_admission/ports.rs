//! Conflicts between the ports of the proxy and the ports of services and daemons.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{Cluster, HttpSettings, Node, NodeRole, Placement, PortConfig, Service};
use swarm_control::daemon_port::daemon_port_purpose;
use swarm_orchestrator::http_port;
use swarm_raft_store::{Transaction, View};

use super::Locate;

const REMEDY: &str = "'swarmctl cluster update --http-port N --https-port N'";

/// Rejects the conflicts that the transaction introduces. The proxy uses its ports only while a
/// route exists.
pub fn check(tx: &Transaction, settings_changed: bool, locate: Locate<'_>) -> Result<(), ApiError> {
    let view = tx.view();
    let purpose = match view.all::<Service>().find(|service| service.is_routed()) {
        Some(routed) => format!("routes of service {}", routed.name()),
        None if view.cluster().is_some_and(Cluster::ui_needs_proxy) => {
            "certificate of the web UI".to_owned()
        }
        None => return Ok(()),
    };
    let settings = view.cluster().map(Cluster::http_settings).unwrap_or_default();

    // With the first route or with new settings, the proxy claims its ports, which any service or
    // daemon may be using. Otherwise, only a changed service can introduce a conflict.
    let candidates: Vec<&Service> = if had_routes(tx) && !settings_changed {
        services_with_new_ports_or_placement(tx)
    } else {
        check_daemons(view, &settings)?;
        view.all().collect()
    };

    for service in candidates {
        if let Some(port) = http_port::find_conflict(view, &settings, service) {
            let message = format!(
                "port {port} of service {} conflicts with the HTTP ingress, which uses it for the \
                 {purpose}: publish another port, or move the ingress with {REMEDY}",
                service.name()
            );
            return Err(ApiError::Conflict(message).at(&locate(&service.id)));
        }
    }
    Ok(())
}

/// Returns whether any service had a route before the transaction.
fn had_routes(tx: &Transaction) -> bool {
    let mut changed_and_routed = 0;
    for (before, after) in tx.changes::<Service>() {
        if before.is_some_and(Service::is_routed) {
            return true;
        }
        if after.is_some_and(Service::is_routed) {
            changed_and_routed += 1;
        }
    }

    // Any other service with a route is unchanged, so it had the route before.
    let routed = tx.view().all::<Service>().filter(|service| service.is_routed()).count();
    routed > changed_and_routed
}

fn services_with_new_ports_or_placement(tx: &Transaction) -> Vec<&Service> {
    let mut services = Vec::new();
    for (before, after) in tx.changes::<Service>() {
        let Some(after) = after else { continue };
        if before.is_none_or(|before| {
            before.ports() != after.ports() || placement(before) != placement(after)
        }) {
            services.push(after);
        }
    }
    services
}

fn placement(service: &Service) -> Option<&Placement> {
    service.task_spec()?.placement.as_ref()
}

/// Only managers are checked, because workers are not trusted.
fn check_daemons(view: &View, settings: &HttpSettings) -> Result<(), ApiError> {
    let managers = view.all::<Node>().filter(|node| node.role() == NodeRole::Manager);
    for node in managers.filter(|node| settings.selects(node)) {
        for published in settings.ports() {
            let port = PortConfig { published, ..PortConfig::default() };
            if let Some(purpose) = daemon_port_purpose(node, &port) {
                return Err(ApiError::Conflict(format!(
                    "the HTTP ingress cannot use port {published}: node {} uses it for {purpose}; \
                     select other ports with {REMEDY}",
                    node.hostname()
                )));
            }
        }
    }
    Ok(())
}
