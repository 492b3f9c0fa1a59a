//! Monitors the host's network configuration and detects conflicts with cluster networks. The
//! host's routes and listening ports are reported to the managers, so that subnets do not overlap
//! the routes and clients with the `operator` role cannot publish those ports.
//!
//! A conflict occurs when a route, listening process or firewall rule is added after the network or
//! service. Conflicts are logged and reported by `swarmctl doctor`.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ipnet::Ipv4Net;
use swarm_api::network::port::to_host_ip;
use swarm_api::network::subnet::{is_catch_all, subnets_overlap};
use swarm_api::{ClosedPorts, FirewallBlock, FloatingAddressStatus, PortOwner};
use swarm_overlay_net::PortConflict;
use swarm_sandbox::network::DEFAULT_NETWORK_NAME;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Networks;
use crate::assignment::Assignments;
use crate::networks::plan;

/// Ratio of the check interval to the duration of the last check. Checks can be expensive on hosts
/// with many routes and sockets.
const INTERVAL_FACTOR: u32 = 100;
/// Lower bound on the interval between checks.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// Upper bound on the interval between checks. The interval is derived from the duration of the
/// last check, which can include time spent waiting for network updates.
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// Delay of the check that follows a change of the published ports, which often come in bursts.
const PORT_CHANGE_DELAY: Duration = Duration::from_millis(500);

/// Host network state reported to the managers. May change while the node is running.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HostNetwork {
    /// Destination subnets of the host's routes.
    pub routes: Vec<Ipv4Net>,
    /// Addresses of the host's interfaces.
    pub addresses: Vec<IpAddr>,
    /// MTU in bytes of the interface with the data path address, or 0 if unknown.
    pub mtu: u32,
    /// Ports in use by anything other than services.
    pub port_owners: Vec<PortOwner>,
    /// The floating addresses in whose subnets the host has an interface.
    pub floating_addresses: Vec<FloatingAddressStatus>,
    /// Container and cluster traffic that the host's firewall drops.
    pub firewall_blocks: Vec<FirewallBlock>,
    /// The ports that the host's firewall closes to external clients.
    pub closed_ports: Vec<ClosedPorts>,
}

/// A conflict between the host network and a cluster network that breaks connectivity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Conflict {
    /// A network's subnet overlaps a host route, so its containers cannot reach the route's
    /// destination.
    Route { network: String, subnet: Ipv4Net, route: Ipv4Net },
    /// A service's published port had another owner first, which keeps its traffic.
    PortTaken { service: String, port: String, owner: String },
    /// A host process is unreachable because a service had published its port before.
    PortShadowed { service: String, port: String, owner: String },
    /// The host firewall drops container traffic or traffic from other nodes.
    Firewall { problem: String, remedy: String },
    /// The data path address is no longer assigned to the host, so other nodes cannot reach it.
    MissingAddress { address: IpAddr },
}

impl Conflict {
    /// Returns a description of the affected resource.
    pub fn subject(&self) -> String {
        match self {
            Self::Route { network, .. } => format!("network {network}"),
            Self::PortTaken { service, port, .. } | Self::PortShadowed { service, port, .. } => {
                format!("published port {port} of service {service}")
            }
            Self::Firewall { .. } => "host firewall".to_owned(),
            Self::MissingAddress { address } => format!("data path address {address}"),
        }
    }

    /// Returns the suggested fix.
    pub fn suggested_fix(&self) -> String {
        let fix = match self {
            Self::Route { .. } => {
                "recreate the network with a --subnet that does not overlap any node's routes"
            }
            Self::PortTaken { .. } | Self::PortShadowed { .. } => {
                "stop it or publish a different port"
            }
            Self::Firewall { remedy, .. } => remedy.as_str(),
            Self::MissingAddress { .. } => {
                "give the interface an address again, or restart swarmd with --advertise-addr \
                 and the new address or interface"
            }
        };
        fix.to_owned()
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Route { subnet, route, .. } => write!(
                f,
                "subnet {subnet} overlaps host route {route}: containers on the network cannot \
                 reach that destination"
            ),
            Self::PortTaken { owner, .. } => {
                write!(f, "the port is already used by {owner}, which keeps its traffic")
            }
            Self::PortShadowed { owner, .. } => {
                write!(f, "the port is also used by {owner}, but its clients reach the service")
            }
            Self::Firewall { problem, .. } => f.write_str(problem),
            Self::MissingAddress { .. } => f.write_str(
                "the address is no longer assigned to this host: packets from other nodes are lost",
            ),
        }
    }
}

/// Describes a chain that rejects the host's connections to its published ports.
fn output_conflict(block: swarm_overlay_net::OutputBlock) -> Conflict {
    let swarm_overlay_net::OutputBlock { chain, range } = block;
    Conflict::Firewall {
        problem: format!(
            "chain {chain} rejects packets to {range}, so this host cannot reach its own published \
             ports"
        ),
        remedy: format!(
            "accept that range first, for example with 'iptables -I OUTPUT -d {range} -j ACCEPT', \
             and save the rules"
        ),
    }
}

impl Networks {
    /// Subscribes to the most recently observed host network state.
    pub fn host_network(&self) -> watch::Receiver<HostNetwork> {
        self.shared.host_network.subscribe()
    }

    /// Reloads the host network state. Values that cannot be read are left unchanged.
    pub async fn refresh_host_network(&self) -> HostNetwork {
        let (state, _port_conflicts) = self.read_host_network().await;
        state
    }

    /// Like [`Networks::refresh_host_network`], but also returns the conflicts between ports.
    async fn read_host_network(&self) -> (HostNetwork, Vec<PortConflict>) {
        let mut port_conflicts = Vec::new();
        let mut state = self.shared.host_network.borrow().clone();

        match self.shared.net.host_routes().await {
            Ok(routes) => state.routes = routes,
            Err(error) => tracing::warn!(%error, "failed to list host routes"),
        }
        match self.shared.net.interface_addresses().await {
            Ok(addresses) => state.addresses = addresses,
            Err(error) => tracing::warn!(%error, "failed to list host addresses"),
        }
        match self.shared.net.underlay_mtu().await {
            Ok(mtu) => state.mtu = mtu,
            Err(error) => tracing::warn!(%error, "failed to get data path MTU"),
        }

        match self.shared.net.port_report().await {
            Ok(report) => {
                state.port_owners = report.owners.iter().map(to_api_owner).collect();
                swarm_api::network::port_owner::sanitize(&mut state.port_owners);
                port_conflicts = report.conflicts;
            }
            Err(error) => tracing::debug!(%error, "failed to list the owners of ports"),
        }

        let proxy_ports = self.shared.proxy_ports.lock().clone();
        match self.shared.net.firewall_blocks(self.shared.listen_addr, &proxy_ports).await {
            Ok(blocks) => {
                let blocks =
                    blocks.into_iter().flat_map(|block| to_api_blocks(block, &proxy_ports));
                state.firewall_blocks = blocks.collect();
            }
            Err(error) => tracing::debug!(%error, "failed to read host firewall rules"),
        }
        match self.shared.net.closed_ports().await {
            Ok(closed) => state.closed_ports = closed.into_iter().map(to_api_closed).collect(),
            Err(error) => tracing::debug!(%error, "failed to find the closed ports"),
        }

        self.shared.host_network.send_if_modified(|current| {
            // The elections update this field concurrently.
            state.floating_addresses.clone_from(&current.floating_addresses);
            let differs = *current != state;
            current.clone_from(&state);
            differs
        });
        (state, port_conflicts)
    }

    /// Returns the current conflicts.
    pub(crate) async fn conflicts(&self, assignments: &Assignments) -> BTreeSet<Conflict> {
        let (host, port_conflicts) = self.read_host_network().await;
        let HostNetwork { routes, firewall_blocks, .. } = host;
        let mut conflicts = route_conflicts(assignments, &routes);

        match self.shared.net.lost_data_path_address().await {
            Ok(lost) => conflicts.extend(lost.map(|address| Conflict::MissingAddress { address })),
            Err(error) => tracing::debug!(%error, "failed to check data path address"),
        }
        for block in &firewall_blocks {
            conflicts
                .insert(Conflict::Firewall { problem: block.problem(), remedy: block.remedy() });
        }

        if assignments.endpoints.values().any(|endpoint| !endpoint.ports.is_empty()) {
            match self.shared.net.output_block().await {
                Ok(block) => conflicts.extend(block.map(output_conflict)),
                Err(error) => tracing::debug!(%error, "failed to read host firewall rules"),
            }
        }

        // The default bridge matters only while it has containers.
        if let Ok(bridge) = self.sandboxes().network(DEFAULT_NETWORK_NAME)
            && !self.sandboxes().addresses(&bridge.id).is_empty()
        {
            conflicts.extend(overlapping_routes(&bridge.name, bridge.subnet, &routes));
        }

        conflicts.extend(port_conflicts.into_iter().filter_map(to_conflict));
        conflicts
    }

    /// Checks for conflicts periodically and logs each new one.
    pub(super) async fn watch_host(
        &self,
        assignments: watch::Receiver<Option<Arc<Assignments>>>,
        shutdown: &CancellationToken,
    ) {
        let mut logged = BTreeSet::new();
        while !shutdown.is_cancelled() {
            let start = Instant::now();
            let assignments = assignments.borrow().clone().unwrap_or_default();
            let conflicts = self.conflicts(&assignments).await;
            for conflict in conflicts.difference(&logged) {
                tracing::warn!("{}: {conflict}", conflict.subject());
            }

            logged = conflicts;
            let interval = (start.elapsed() * INTERVAL_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL);
            let ports_changed = async {
                self.shared.net.port_owners_changed().await;
                sleep(PORT_CHANGE_DELAY).await;
            };
            shutdown.run_until_cancelled(timeout(interval, ports_changed)).await;
        }
    }
}

/// Converts a firewall block to its API form. The ports of the HTTP proxy get a separate entry, so
/// the result has up to two.
fn to_api_blocks(
    block: swarm_overlay_net::FirewallBlock,
    proxy_ports: &[u16],
) -> Vec<FirewallBlock> {
    let (proxy, cluster): (Vec<u16>, Vec<u16>) =
        block.tcp_ports.into_iter().partition(|port| proxy_ports.contains(port));
    let base = FirewallBlock {
        program: block.program.to_owned(),
        chain: block.chain,
        ..FirewallBlock::default()
    };

    let mut blocks = Vec::new();
    if block.forwarding || !cluster.is_empty() || !block.udp_ports.is_empty() {
        blocks.push(FirewallBlock {
            forwarding: block.forwarding,
            tcp_ports: cluster.into_iter().map(u32::from).collect(),
            udp_ports: block.udp_ports.into_iter().map(u32::from).collect(),
            ..base.clone()
        });
    }
    if !proxy.is_empty() {
        let tcp_ports = proxy.into_iter().map(u32::from).collect();
        blocks.push(FirewallBlock { http_proxy: true, tcp_ports, ..base });
    }
    blocks
}

fn to_api_closed(closed: swarm_overlay_net::ClosedPorts) -> ClosedPorts {
    ClosedPorts::new(closed.program, closed.chain, [&closed.tcp, &closed.udp])
}

fn to_api_owner(owner: &swarm_overlay_net::PortOwner) -> PortOwner {
    PortOwner {
        protocol: plan::to_api_protocol(owner.claim.protocol).into(),
        port: owner.claim.port.into(),
        host_ip: to_host_ip(owner.claim.addresses),
        name: owner.holder.to_string(),
    }
}

/// Returns `None` if the service only lacks a loopback address that it did not ask for, such as that
/// of the host's resolver.
fn to_conflict(conflict: PortConflict) -> Option<Conflict> {
    let PortConflict { service, claim, other, is_other_earlier } = conflict;
    let port = claim.to_string();
    let owner = format!("{} on {}", other.holder, other.claim.socket_addr());
    if !is_other_earlier {
        return Some(Conflict::PortShadowed { service, port, owner });
    }

    let lacks_only_loopback = other.claim != claim
        && matches!(other.claim.addresses.addr(), IpAddr::V4(address) if address.is_loopback());
    (!lacks_only_loopback).then_some(Conflict::PortTaken { service, port, owner })
}

fn route_conflicts(assignments: &Assignments, routes: &[Ipv4Net]) -> BTreeSet<Conflict> {
    let mut conflicts = BTreeSet::new();
    for network in assignments.networks.values() {
        // A LAN network intentionally shares the hosts' subnet.
        if plan::driver(network).is_lan() {
            continue;
        }

        let subnets = std::iter::once(&network.subnet).chain(&network.extra_subnets);
        for subnet in subnets.filter_map(|text| text.parse().ok()) {
            conflicts.extend(overlapping_routes(&network.name, subnet, routes));
        }
    }
    conflicts
}

fn overlapping_routes(network: &str, subnet: Ipv4Net, routes: &[Ipv4Net]) -> Vec<Conflict> {
    routes
        .iter()
        .filter(|route| !is_catch_all(route) && subnets_overlap(route, &subnet))
        .map(|route| Conflict::Route { network: network.to_owned(), subnet, route: *route })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::networks::plan::tests::fixture;

    #[test]
    fn detects_overlapping_routes_except_catch_all() {
        let (mut assignments, mut network) = fixture();
        network.extra_subnets = vec!["10.0.7.0/24".into()];
        assignments.networks.insert(network.id().to_owned(), network.into());
        let conflicts_for = |route: &str| {
            let all = route_conflicts(&assignments, &[route.parse().unwrap()]);
            let subnet = |conflict| match conflict {
                Conflict::Route { network, subnet, .. } => format!("{network} {subnet}"),
                other => panic!("{other}"),
            };
            all.into_iter().map(subnet).collect::<Vec<_>>()
        };
        assert_eq!(conflicts_for("10.0.7.9/32"), ["shop 10.0.7.0/24"]);
        assert_eq!(conflicts_for("10.0.0.0/16"), ["shop 10.0.1.0/24", "shop 10.0.7.0/24"]);
        assert!(conflicts_for("10.0.0.0/8").is_empty() && conflicts_for("10.0.2.0/24").is_empty());
    }
}
