//! Conflict detection for published ports.

use std::collections::HashMap;
use std::net::SocketAddr;

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::network::port;
use swarm_api::object::Stored;
use swarm_api::{Cluster, Node, NodeRole, PortConfig, Protocol, Service};
use swarm_raft_store::View;

use crate::daemon_port::daemon_port_purpose;

/// Index of published ports.
#[derive(Default)]
pub struct PublishedPorts<'p> {
    by_number_and_protocol: HashMap<(u32, i32), Vec<&'p PortConfig>>,
}

impl<'p> PublishedPorts<'p> {
    /// Adds a port. Dynamically assigned ports are skipped because they cannot conflict.
    pub fn insert(&mut self, port: &'p PortConfig) {
        if port.published != 0 {
            self.by_number_and_protocol
                .entry((port.published, port.protocol))
                .or_default()
                .push(port);
        }
    }

    /// Returns the ports with the same number and protocol as `port`, on any host address.
    pub fn with_same_number(&self, port: &PortConfig) -> &[&'p PortConfig] {
        self.by_number_and_protocol.get(&(port.published, port.protocol)).map_or(&[], Vec::as_slice)
    }

    /// Returns the ports that conflict with `port` on the same host.
    pub fn conflicts(&self, port: &PortConfig) -> impl Iterator<Item = &'p PortConfig> {
        self.with_same_number(port)
            .iter()
            .copied()
            .filter(|other| port::conflicts_on_host(other, port))
    }
}

/// Rejects the ports of the overlay networks and of the managers' daemons. The daemon ports of
/// workers only cause a [`daemon_port_warning`].
fn check_reserved(view: &View, added: &[&PortConfig]) -> Result<(), ApiError> {
    let data_path_port = view.cluster().map_or(0, |cluster| cluster.data_path_port);
    let managers: Vec<&Node> =
        view.all::<Node>().filter(|node| node.role() == NodeRole::Manager).collect();
    let remote_ports = view.cluster().map(Cluster::remote_access).unwrap_or_default().ports();
    for port in added {
        let number = port.published;

        // VXLAN uses the data path port, and encrypted networks use the port after it.
        let is_data_path =
            data_path_port != 0 && (data_path_port..=data_path_port + 1).contains(&number);
        if is_data_path && port.protocol() == Protocol::Udp {
            let message = format!("port {number}/udp cannot be published: overlay networks use it");
            return Err(ApiError::Conflict(message));
        }

        if remote_ports.contains(&number) && port.protocol() == Protocol::Tcp {
            let message = format!("port {number}/tcp cannot be published: remote access uses it");
            return Err(ApiError::Conflict(message));
        }

        for node in &managers {
            if let Some(purpose) = daemon_port_purpose(node, port) {
                return Err(ApiError::Conflict(format!(
                    "port {number}/tcp cannot be published: node {} uses it for {purpose}",
                    node.hostname()
                )));
            }
        }
    }
    Ok(())
}

/// Returns a warning if the service publishes a port that a node reports as used by its daemon.
pub fn daemon_port_warning(view: &View, service: &Service) -> Option<String> {
    let ports: HashMap<u32, &PortConfig> = service
        .ports()
        .iter()
        .filter(|port| port.published != 0 && port.protocol() == Protocol::Tcp)
        .map(|port| (port.published, port))
        .collect();

    if ports.is_empty() {
        return None;
    }

    view.all::<Node>().find_map(|node| {
        let description = node.description.as_ref()?;
        let listen_port =
            description.listen_addr.parse::<SocketAddr>().ok().map(|addr| u32::from(addr.port()));
        let mut daemon_ports = description.client_ports.iter().copied().chain(listen_port);
        let port = daemon_ports.find_map(|number| ports.get(&number))?;

        Some(format!(
            "node {} uses port {}/tcp for {}: the service does not receive these connections",
            node.hostname(),
            port.published,
            daemon_port_purpose(node, port)?
        ))
    })
}

/// Rejects ports in use by another service or by nodes. Two services may publish the same host-mode
/// port, because the scheduler places them on different nodes. Ports already present in `before`
/// are not rechecked against nodes.
pub fn check_conflicts(before: &View, view: &View, id: &Id<Service>) -> Result<(), ApiError> {
    let Some(service) = view.get::<Service>(id) else { return Ok(()) };
    let Some(spec) = &service.spec else { return Ok(()) };

    // Ports without a number are assigned later, and cannot conflict.
    let fixed: Vec<&PortConfig> = spec.ports().iter().filter(|port| port.published != 0).collect();
    if fixed.is_empty() {
        return Ok(());
    }

    let mut previously_published = PublishedPorts::default();
    for port in before.get::<Service>(id).map(Service::ports).unwrap_or_default() {
        previously_published.insert(port);
    }

    // A port that the service already published stays valid, even if a node has reserved it since.
    let mut added = fixed.clone();
    added.retain(|port| {
        let was_published = previously_published.conflicts(port).any(|old| old == *port);
        !was_published
    });
    check_reserved(view, &added)?;

    let mut requested = PublishedPorts::default();
    for port in fixed {
        requested.insert(port);
    }

    let name = spec.name();
    for other in view.all::<Service>().filter(|other| other.id() != id) {
        for other_port in other.reserved_ports() {
            if let Some(port) = requested
                .conflicts(other_port)
                .find(|port| port::conflicts_in_cluster(port, other_port))
            {
                let kind = if other_port.is_ingress() {
                    "an ingress port"
                } else {
                    "a host-published port"
                };
                return Err(ApiError::Conflict(format!(
                    "port '{}' is already in use by service '{}' ({}) as {kind}, so service \
                     '{name}' cannot publish it",
                    port.published,
                    other.name(),
                    other.id
                )));
            }
        }
    }
    Ok(())
}
