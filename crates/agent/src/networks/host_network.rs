//! Monitors the host's network configuration and detects conflicts with cluster networks. The
//! host's routes and listening ports are reported to the managers, so that subnets do not overlap
//! the routes and clients with the `operator` role cannot publish those ports.
//!
//! A conflict occurs when a route, listening process or firewall rule is added after the network or
//! service. Conflicts are logged and reported by `swarmctl doctor`.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ipnet::Ipv4Net;
use swarm_api::port::protocol_name;
use swarm_api::subnet::{is_catch_all, subnets_overlap};
use swarm_api::{FirewallBlock, PortConfig, Protocol};
use swarm_overlay_net::HostPort;
use swarm_overlay_net::netlink::sock_diag;
use swarm_sandbox::network::DEFAULT_NETWORK_NAME;
use tokio::sync::watch;
use tokio::time::sleep;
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

/// First port of the ephemeral range. Ephemeral ports are not reported, because clients do not rely
/// on their numbers.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;
/// Maximum number of host ports reported to the managers.
const MAX_PORTS: usize = 256;

/// Length of an abbreviated container ID.
const SHORT_ID_LEN: usize = 12;

/// Host network state reported to the managers. May change while the node is running.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HostNetwork {
    /// Destination subnets of the host's routes.
    pub routes: Vec<Ipv4Net>,
    /// MTU in bytes of the interface with the data path address, or 0 if unknown.
    pub mtu: u32,
    /// Non-ephemeral TCP ports in use by host processes.
    pub tcp_ports: Vec<u32>,
    /// Non-ephemeral UDP ports in use by host processes.
    pub udp_ports: Vec<u32>,
    /// Container and cluster traffic that the host's firewall drops.
    pub firewall_blocks: Vec<FirewallBlock>,
}

/// A conflict between the host network and a cluster network that breaks connectivity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Conflict {
    /// A network's subnet overlaps a host route, so its containers cannot reach the route's
    /// destination.
    Route { network: String, subnet: Ipv4Net, route: Ipv4Net },
    /// A host process is unreachable because a service publishes its port.
    Process { service: String, port: u32, listen_addr: SocketAddr },
    /// A service's published port is forwarded to a standalone container instead.
    Container { service: String, port: u32, protocol: Protocol, container: String },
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
            Self::Process { service, port, .. } => {
                format!("published port {port}/tcp of service {service}")
            }
            Self::Container { service, port, protocol, .. } => {
                let protocol = protocol_name(*protocol);
                format!("published port {port}/{protocol} of service {service}")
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
            Self::Process { .. } => "stop that process or publish a different port",
            Self::Container { .. } => "remove that container or publish a different port",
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
            Self::Process { listen_addr, .. } => write!(
                f,
                "a host process listens on {listen_addr}, but its clients are forwarded to the \
                 service"
            ),
            Self::Container { container, .. } => {
                write!(f, "the port is already in use by container {container} on this host")
            }
            Self::Firewall { problem, .. } => f.write_str(problem),
            Self::MissingAddress { .. } => f.write_str(
                "the address is no longer assigned to this host: packets from other nodes are lost",
            ),
        }
    }
}

impl Networks {
    /// Subscribes to the most recently observed host network state.
    pub fn host_network(&self) -> watch::Receiver<HostNetwork> {
        self.shared.host_network.subscribe()
    }

    /// Reloads the host network state. Values that cannot be read are left unchanged.
    pub async fn refresh_host_network(&self) -> HostNetwork {
        let (state, _listen_addrs) = self.read_host_network().await;
        state
    }

    /// Like [`Networks::refresh_host_network`], but also returns the addresses of the listening TCP
    /// sockets.
    async fn read_host_network(&self) -> (HostNetwork, Vec<SocketAddr>) {
        let mut listen_addrs = Vec::new();
        let mut state = self.shared.host_network.borrow().clone();

        match self.shared.net.host_routes().await {
            Ok(routes) => state.routes = routes,
            Err(error) => tracing::warn!(%error, "failed to list host routes"),
        }
        match self.shared.net.underlay_mtu().await {
            Ok(mtu) => state.mtu = mtu,
            Err(error) => tracing::warn!(%error, "failed to get data path MTU"),
        }

        match tokio::task::spawn_blocking(sock_diag::listening_tcp).await {
            Ok(Ok(listening)) => {
                listen_addrs.extend(listening.iter().map(|socket| socket.local));
                state.tcp_ports = non_ephemeral_ports(listen_addrs.iter().copied());
            }
            failed => tracing::debug!(?failed, "failed to list listening sockets"),
        }
        if let Some(ports) = self.host_udp_ports().await {
            state.udp_ports = ports;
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

        self.shared.host_network.send_if_modified(|current| {
            let differs = *current != state;
            current.clone_from(&state);
            differs
        });
        (state, listen_addrs)
    }

    /// Returns the UDP ports of host processes. Sockets that only reserve a port for a container
    /// are excluded, because a single service could otherwise exhaust the limit on reported ports.
    async fn host_udp_ports(&self) -> Option<Vec<u32>> {
        let udp = swarm_overlay_net::Protocol::Udp;
        let reserved_before = self.shared.net.reserved_addresses(udp).await;
        let mut bound = match tokio::task::spawn_blocking(sock_diag::bound_udp).await {
            Ok(Ok(bound)) => bound,
            failed => {
                tracing::debug!(?failed, "failed to list UDP sockets");
                return None;
            }
        };

        // Reservations may change while the sockets are listed, so exclude the addresses that were
        // reserved either before or after the listing.
        let reserved_after = self.shared.net.reserved_addresses(udp).await;
        bound.retain(|address| {
            !reserved_before.contains(address) && !reserved_after.contains(address)
        });
        Some(non_ephemeral_ports(bound))
    }

    /// Returns the current conflicts.
    pub(crate) async fn conflicts(&self, assignments: &Assignments) -> BTreeSet<Conflict> {
        let (host, listen_addrs) = self.read_host_network().await;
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

        let standalone_ports = self.shared.net.standalone_ports().await;
        conflicts.extend(container_conflicts(assignments, &standalone_ports));

        // The default bridge matters only while it has containers.
        if let Ok(bridge) = self.sandboxes().network(DEFAULT_NETWORK_NAME)
            && !self.sandboxes().addresses(&bridge.id).is_empty()
        {
            conflicts.extend(overlapping_routes(&bridge.name, bridge.subnet, &routes));
        }

        conflicts.extend(process_conflicts(assignments, &listen_addrs));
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
            shutdown.run_until_cancelled(sleep(interval)).await;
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

/// Returns the sorted, non-ephemeral ports of the socket addresses.
fn non_ephemeral_ports(addresses: impl IntoIterator<Item = SocketAddr>) -> Vec<u32> {
    let ports: BTreeSet<u16> = addresses.into_iter().map(|address| address.port()).collect();
    ports.range(..FIRST_EPHEMERAL_PORT).take(MAX_PORTS).copied().map(u32::from).collect()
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

fn process_conflicts(assignments: &Assignments, listen_addrs: &[SocketAddr]) -> BTreeSet<Conflict> {
    let mut conflicts = BTreeSet::new();
    for endpoint in assignments.endpoints.values() {
        for port in &endpoint.ports {
            if let Some(&listen_addr) = listen_addrs.iter().find(|addr| collides(port, addr)) {
                conflicts.insert(Conflict::Process {
                    service: endpoint.service_name.clone(),
                    port: port.published,
                    listen_addr,
                });
            }
        }
    }
    conflicts
}

/// Returns whether the published `port` takes connections from a TCP socket on `listen_addr`.
fn collides(port: &PortConfig, listen_addr: &SocketAddr) -> bool {
    if port.protocol() != Protocol::Tcp || port.published != u32::from(listen_addr.port()) {
        return false;
    }

    let listen_ip = listen_addr.ip().to_canonical();
    match port.host_ip.parse::<IpAddr>() {
        Ok(host_ip) => listen_ip.is_unspecified() || listen_ip == host_ip,
        // Without a host IP, the port is published on all addresses.
        Err(_) => true,
    }
}

fn container_conflicts(
    assignments: &Assignments,
    standalone_ports: &[(String, HostPort)],
) -> BTreeSet<Conflict> {
    // Container IDs by protocol and published port.
    let mut owners = HashMap::new();
    for (id, port) in standalone_ports {
        owners.entry((port.protocol.name(), u32::from(port.published))).or_insert(id);
    }

    let mut conflicts = BTreeSet::new();
    for endpoint in assignments.endpoints.values() {
        for port in &endpoint.ports {
            let protocol = protocol_name(port.protocol());
            let Some(id) = owners.get(&(protocol, port.published)) else { continue };
            conflicts.insert(Conflict::Container {
                service: endpoint.service_name.clone(),
                port: port.published,
                protocol: port.protocol(),
                container: id.get(..SHORT_ID_LEN).unwrap_or(id).to_owned(),
            });
        }
    }
    conflicts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::networks::plan::tests::fixture;

    #[test]
    fn ephemeral_ports_are_not_reported() {
        let listening = ["0.0.0.0:5432", "[::]:5432", "127.0.0.1:8500", "0.0.0.0:40000"];
        assert_eq!(
            non_ephemeral_ports(listening.map(|local| local.parse().unwrap())),
            [5432, 8500]
        );
    }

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

    #[test]
    fn detects_container_using_published_port() {
        let (mut assignments, _) = fixture();
        let endpoint = Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap());
        endpoint.ports = vec![PortConfig { published: 8080, ..PortConfig::default() }];
        let conflicts_for = |published| {
            let protocol = swarm_overlay_net::Protocol::Tcp;
            let port = HostPort { host_ip: None, published, target: 80, protocol };
            let conflicts = container_conflicts(&assignments, &[("0123456789abcdef".into(), port)]);
            conflicts.iter().map(Conflict::to_string).collect::<String>()
        };
        assert!(conflicts_for(8080).contains("container 0123456789ab on this host"));
        assert_eq!(conflicts_for(80), "");
    }

    #[test]
    fn detects_host_process_using_published_port() {
        let (mut assignments, _) = fixture();
        let port = |published, host_ip: &str| PortConfig {
            published,
            host_ip: host_ip.into(),
            ..PortConfig::default()
        };
        let endpoint = Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap());
        endpoint.ports = vec![port(22, ""), port(80, "192.0.2.1")];
        let count = |addr: &str| process_conflicts(&assignments, &[addr.parse().unwrap()]).len();
        assert_eq!([count("0.0.0.0:22"), count("[::]:22"), count("127.0.0.1:22")], [1, 1, 1]);
        assert_eq!([count("[::]:80"), count("127.0.0.1:80"), count("0.0.0.0:443")], [1, 0, 0]);
    }
}
