//! Conflicts between the ports of the HTTP proxy and the published ports of a service.

use swarm_api::{HttpSettings, Node, PortConfig, Protocol, Service};
use swarm_raft_store::View;

use super::meets_constraints;

/// Returns the first port of `service` that the proxy uses while a route exists.
pub fn find_conflict(view: &View, settings: &HttpSettings, service: &Service) -> Option<u32> {
    let port = service.reserved_ports().find(|port| conflicts(view, settings, service, port))?;
    Some(port.published)
}

/// A port in host mode is available to a service whose constraints exclude the nodes that run the
/// proxy.
fn conflicts(view: &View, settings: &HttpSettings, service: &Service, port: &PortConfig) -> bool {
    if port.protocol() != Protocol::Tcp || !settings.ports().contains(&port.published) {
        return false;
    }
    if port.is_ingress() || settings.constraints.is_empty() {
        return true;
    }

    view.all::<Node>().any(|node| {
        settings.selects(node)
            && service.task_spec().is_none_or(|spec| meets_constraints(node, spec))
    })
}
