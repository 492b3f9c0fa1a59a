//! Validates the setting that opens the managers' ports for remote clients and browsers.

use std::net::{IpAddr, SocketAddr};

use swarm_access::error::ApiError;
use swarm_api::{Cluster, ClusterSpec, Node, NodeRole, Protocol, RemoteAccess, Service, name};
use swarm_raft_store::View;

/// Maximum number of names, which leaves capacity in a certificate for the node's own.
const MAX_NAMES: usize = 16;

/// Rejects invalid names and ports, and ports that the cluster uses for something else.
pub(super) fn validate(view: &View, spec: &ClusterSpec) -> Result<(), ApiError> {
    let Some(settings) = &spec.remote_access else { return Ok(()) };
    validate_syntax(settings)
        .map_err(|error| ApiError::Invalid(format!("remote access: {error}")))?;

    let http_ports = spec.http.clone().unwrap_or_default().ports();
    let stored_ports = enabled_ports(view);
    for port in settings.ports() {
        let owner = if http_ports.contains(&port) {
            Some("the HTTP ingress".to_owned())
        } else if stored_ports.contains(&port) {
            // What a node has reported since must not block changes of other settings.
            None
        } else {
            find_owner(view, port)
        };

        if let Some(owner) = owner {
            return Err(ApiError::Conflict(format!(
                "port {port} cannot be used by both remote access and {owner}: select another port"
            )));
        }
    }
    Ok(())
}

/// Returns a warning for each port that a manager opens itself, if the update disabled a port. An
/// admin would otherwise believe that the cluster is closed.
pub(super) fn warnings(before: &View, after: &View) -> Vec<String> {
    let mut warnings = Vec::new();
    let remaining = enabled_ports(after);
    if enabled_ports(before).iter().all(|port| remaining.contains(port)) {
        return warnings;
    }

    for manager in managers(after) {
        for port in manager.description.iter().flat_map(|description| &description.client_ports) {
            warnings.push(format!(
                "node {} still listens on port {port}, which its own configuration sets",
                manager.trusted_name()
            ));
        }
    }
    warnings
}

fn validate_syntax(settings: &RemoteAccess) -> Result<(), String> {
    if let Some(port) = settings.ports().into_iter().find(|port| *port > u32::from(u16::MAX)) {
        return Err(format!("invalid port {port}: expected a number from 1 to 65535"));
    }
    if settings.api_port != 0 && settings.api_port == settings.ui_port {
        return Err(format!("the API and the web UI cannot both use port {}", settings.api_port));
    }

    let host = &settings.ui_host;
    let is_hostname = name::validate_container_hostname(host).is_ok()
        && host.parse::<IpAddr>().is_err()
        && !host.contains(char::is_uppercase);
    if !host.is_empty() && !is_hostname {
        return Err(format!("invalid host {host:?}: expected a name such as swarm.example.com"));
    }

    if settings.names.len() > MAX_NAMES {
        return Err(format!("at most {MAX_NAMES} names are allowed"));
    }
    for hostname in settings.names.iter().filter(|name| name.parse::<IpAddr>().is_err()) {
        name::validate_container_hostname(hostname).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Describes the service or daemon that uses a TCP port on the managers.
fn find_owner(view: &View, number: u32) -> Option<String> {
    for service in view.all::<Service>() {
        let mut ports = service.reserved_ports();
        if ports.any(|port| port.published == number && port.protocol() == Protocol::Tcp) {
            return Some(format!("service {}", service.spec_name()));
        }
    }

    for manager in managers(view) {
        let Some(description) = &manager.description else { continue };
        let listen_addr = description.listen_addr.parse::<SocketAddr>();
        if listen_addr.is_ok_and(|address| u32::from(address.port()) == number) {
            return Some(format!("the cluster traffic of node {}", manager.trusted_name()));
        }
    }
    None
}

fn enabled_ports(view: &View) -> Vec<u32> {
    view.cluster().map(Cluster::remote_access).unwrap_or_default().ports()
}

fn managers(view: &View) -> impl Iterator<Item = &Node> {
    view.all::<Node>().filter(|node| node.role() == NodeRole::Manager)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_ports_and_names() {
        let is_valid = |api_port, ui_port, name: &str| {
            let names = vec![name.into()];
            validate_syntax(&RemoteAccess { api_port, ui_port, names, ..Default::default() })
                .is_ok()
        };

        assert!(is_valid(0, 0, "2001:db8::1") && is_valid(2376, 8443, "swarm.example.com"));
        assert!(!is_valid(2376, 2376, "a") && !is_valid(0, 65_536, "a") && !is_valid(1, 2, "*.a"));
    }
}
