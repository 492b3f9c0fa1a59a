//! Conflicts between the ports of the proxy and the ports of services and daemons.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{Cluster, HttpSettings, Node, NodeRole, PortConfig, Service};
use swarm_control::daemon_port::daemon_port_purpose;
use swarm_orchestrator::http_port;
use swarm_raft_store::{Transaction, View};

use super::Locate;

const REMEDY: &str = "'swarmctl update --http-port N --https-port N'";

/// Rejects the conflicts that the transaction introduces. The proxy uses its ports only while a route exists.
pub fn check(tx: &Transaction, settings_changed: bool, locate: Locate<'_>) -> Result<(), ApiError> {
    let view = tx.view();
    let is_routed = |service: &&Service| service.is_routed();
    let Some(routed) = view.all::<Service>().find(is_routed) else { return Ok(()) };
    let settings = view.cluster().map(Cluster::http_settings).unwrap_or_default();
    let count = |pick: fn(bool, bool) -> bool| {
        let states =
            tx.changes::<Service>().map(|(a, b)| (a.filter(is_routed), b.filter(is_routed)));
        states.filter(|(before, after)| pick(before.is_some(), after.is_some())).count()
    };
    let had_routes = count(|before, _| before) > 0
        || view.all::<Service>().filter(is_routed).count() > count(|_, after| after);
    let candidates: Vec<&Service> = if had_routes && !settings_changed {
        let is_moved = |before: &Service, after: &Service| {
            let placement = |s: &Service| s.task_spec().and_then(|task| task.placement.clone());
            before.ports() != after.ports() || placement(before) != placement(after)
        };
        let changes = tx.changes::<Service>();
        changes
            .filter_map(|(old, new)| new.filter(|n| old.is_none_or(|o| is_moved(o, n))))
            .collect()
    } else {
        check_daemons(view, &settings)?;
        view.all().collect()
    };
    for service in candidates {
        if let Some(port) = http_port::find_conflict(view, &settings, service) {
            let message = format!(
                "port {port} of service {} conflicts with the HTTP ingress, which uses it for the \
                 routes of service {}: publish another port, or move the ingress with {REMEDY}",
                service.name(),
                routed.name()
            );
            return Err(ApiError::Conflict(message).at(&locate(&service.id)));
        }
    }
    Ok(())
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
