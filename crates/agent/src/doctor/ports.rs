//! Checks the published ports of this node and of the next node in ID order, so that every node is
//! checked by one peer. Nodes behind NAT check only themselves, because a private address may be
//! unreachable or belong to another host. Only TCP ports are checked, because a UDP service is not
//! guaranteed to reply.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use swarm_api::id::Id;
use swarm_api::{EndpointAssignment, Node, PeerAssignment, PortConfig, PortHandover, Protocol};
use swarm_problem::{Kind, Object, Probe, Report, Severity};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::tunnels::{DATA_PATH_DOWN, PATH_DOWN};
use super::{Doctor, policy};
use crate::assignment::Assignments;

/// Connection timeout. Allows for the retransmission of a lost SYN after one second.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of concurrent connection attempts.
pub(super) const MAX_CONCURRENCY: usize = 64;

/// A published port on a specific node.
#[derive(Debug, PartialEq, Eq)]
struct PublishedPort {
    addr: SocketAddr,
    node_name: String,
    service: String,
    target_port: u32,
}

const PUBLISHED_PORT_UNREACHABLE: Kind = Kind::new(
    "published-port-unreachable",
    Severity::Error,
    "A published TCP port accepts no connections, although a task is ready.",
);

const PUBLISHED_PORT_REFUSED: Kind = Kind::new(
    "published-port-refused",
    Severity::Error,
    "A published TCP port refuses connections. On a worker, which cannot tell whether the port is \
     only idle, this is a note.",
);

pub(super) struct PublishedPorts;

impl Probe<Doctor> for PublishedPorts {
    fn kinds(&self) -> &'static [Kind] {
        &[PUBLISHED_PORT_UNREACHABLE, PUBLISHED_PORT_REFUSED]
    }

    fn probe<'a>(&'a self, node: &'a Doctor) -> BoxFuture<'a, Report> {
        Box::pin(check(node))
    }
}

/// Returns the ports that the node has to check now.
fn current_ports(node: &Doctor) -> Vec<PublishedPort> {
    let mut assignments = node.current_assignments();
    if super::paths::is_translated(node) {
        Arc::make_mut(&mut assignments).peers.clear();
    }
    expected_open_ports(&assignments, &node.node_id, &node.node_info.data_path_addr)
}

async fn check(node: &Doctor) -> Report {
    let mut report = Report::default();
    let ports = current_ports(node);
    for _ in &ports {
        report.count("published ports");
    }

    let attempts = ports.into_iter().map(|port| async move {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(port.addr)).await;
        let (kind, reason) = match connected {
            Ok(Ok(_)) => return None,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                (PUBLISHED_PORT_REFUSED, error.to_string())
            }
            Ok(Err(error)) => (PUBLISHED_PORT_UNREACHABLE, error.to_string()),
            Err(_) => {
                (PUBLISHED_PORT_UNREACHABLE, format!("no response within {CONNECT_TIMEOUT:?}"))
            }
        };
        Some((port, kind, reason))
    });
    let attempts = futures::stream::iter(attempts).buffer_unordered(MAX_CONCURRENCY);
    let outcomes: Vec<_> = attempts.collect().await;

    // The last task of a service can have stopped during an attempt.
    let still_expected = current_ports(node);
    let assignments = node.current_assignments();
    let dead_peers = node.networks.dead_paths(&assignments).peers;

    for (port, kind, reason) in outcomes.into_iter().flatten() {
        if !still_expected.contains(&port) {
            continue;
        }
        let dead_peer = explaining_peer(&port, &assignments, &dead_peers);
        let PublishedPort { addr, node_name, service, target_port } = port;

        let cause = format!("published port {addr} of {node_name}: {reason}");
        let remedy = format!(
            "check that the tasks listen on port {target_port} on all addresses and that no \
             firewall blocks the port"
        );
        let object = Object::named("service", service);
        let entry = report.add(&kind, object, cause, remedy);
        if let Some(peer) = dead_peer {
            entry.caused_by(&PATH_DOWN, &peer.id).caused_by(&DATA_PATH_DOWN, "");
        }
    }

    report
}

/// Returns one of the `dead_peers` if it has `port`, or if they have all ready tasks behind it. The
/// port then fails although neither the tasks nor a firewall for that port are at fault.
fn explaining_peer<'a>(
    port: &PublishedPort,
    assignments: &Assignments,
    dead_peers: &[&'a PeerAssignment],
) -> Option<&'a PeerAssignment> {
    if let Some(peer) = dead_peers.iter().find(|peer| peer.hostname == port.node_name) {
        return Some(peer);
    }

    let endpoints = assignments.endpoints.values().filter(|e| e.service_name == port.service);
    let backends = endpoints.flat_map(|endpoint| &endpoint.backends);

    let mut explanation = None;
    for backend in backends.filter(|backend| backend.ready) {
        explanation = Some(*dead_peers.iter().find(|peer| peer.id == backend.node_id)?);
    }
    explanation
}

/// Returns the ports expected to be open, which belong to services with at least one ready task.
fn expected_open_ports(
    assignments: &Assignments,
    local_id: &Id<Node>,
    local_address: &str,
) -> Vec<PublishedPort> {
    // Find the ready peer whose ID follows this node's, wrapping around after the last ID.
    let peers: BTreeMap<&Id<Node>, _> =
        assignments.peers.iter().map(|(id, peer)| (&**id, peer)).collect();
    let peers_in_ring_order = peers.range(local_id..).chain(peers.range(..local_id));
    // A host with only IPv6 has no route to an IPv4 address.
    let has_ipv4 = local_address.parse::<Ipv4Addr>().is_ok();
    let next_peer = peers_in_ring_order
        .map(|(_, peer)| peer)
        .find(|peer| has_ipv4 && peer.ready && !peer.translated);

    let mut open = Vec::new();
    for endpoint in assignments.endpoints.values() {
        if assignments.port_handover(&endpoint.service_name) == Some(PortHandover::Withheld) {
            continue;
        }

        let ports = endpoint.ports.iter().filter(|port| port.protocol() == Protocol::Tcp);
        for port in ports.filter(|port| policy::is_open_to_all(assignments, endpoint, port)) {
            if let Some(address) = local_address_for(port, local_address)
                && is_expected_open(endpoint, port, local_id)
            {
                open.extend(published_port(endpoint, port, address, "this node"));
            }

            // A port that is bound to one address is checked only by the node that has it.
            if let Some(peer) = next_peer
                && port.host_ip.is_empty()
                && is_expected_open(endpoint, port, peer.id())
            {
                open.extend(published_port(endpoint, port, &peer.data_path_addr, &peer.hostname));
            }
        }
    }

    open
}

/// Returns the port's address on this node, or `None` if the port is not published on this node.
fn local_address_for<'a>(port: &'a PortConfig, local_address: &'a str) -> Option<&'a str> {
    let loopback = port.host_ip.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    match port.host_ip.as_str() {
        "" => Some(local_address),
        address if loopback || address == local_address => Some(address),
        _ => None,
    }
}

/// Returns whether a ready task can serve the port on node `node_id`. A `local` port is served only
/// by the tasks on that node.
fn is_expected_open(endpoint: &EndpointAssignment, port: &PortConfig, node_id: &Id<Node>) -> bool {
    endpoint
        .backends
        .iter()
        .any(|backend| backend.ready && (!port.local || backend.node_id() == node_id))
}

fn published_port(
    endpoint: &EndpointAssignment,
    port: &PortConfig,
    address: &str,
    node: &str,
) -> Option<PublishedPort> {
    let addr = SocketAddr::new(address.parse().ok()?, u16::try_from(port.published).ok()?);

    // A port without an address is published only on IPv4.
    if port.host_ip.is_empty() && addr.is_ipv6() {
        return None;
    }
    Some(PublishedPort {
        addr,
        node_name: node.to_owned(),
        service: endpoint.service_name.clone(),
        target_port: port.target,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_api::Backend;

    fn assignments(port: PortConfig, ready: bool) -> Assignments {
        let backend = Backend { node_id: "b".into(), ready, ..Backend::default() };
        let endpoint = EndpointAssignment {
            service_name: "web".into(),
            ports: vec![port],
            backends: vec![backend],
            ..EndpointAssignment::default()
        };
        let peer = |id: &str, last: u8, ready| PeerAssignment {
            id: id.into(),
            hostname: id.into(),
            data_path_addr: format!("192.0.2.{last}"),
            ready,
            ..PeerAssignment::default()
        };
        let peers = [peer("a", 1, true), peer("b", 2, true), peer("d", 4, false)];
        Assignments {
            endpoints: [("e".into(), Arc::new(endpoint))].into(),
            peers: peers.into_iter().map(|peer| (peer.id().to_owned(), peer.into())).collect(),
            ..Assignments::default()
        }
    }

    fn checked_addrs(assignments: &Assignments, local_id: &str) -> Vec<String> {
        expected_open_ports(assignments, Id::new(local_id), "192.0.2.3")
            .iter()
            .map(|port| port.addr.to_string())
            .collect()
    }

    #[test]
    fn checks_local_ports_and_next_ready_peer() {
        let port = PortConfig { published: 80, ..PortConfig::default() };
        assert_eq!(
            checked_addrs(&assignments(port.clone(), true), "c"),
            ["192.0.2.3:80", "192.0.2.1:80"]
        );
        assert!(
            checked_addrs(&assignments(port.clone(), false), "c").is_empty(),
            "service without ready tasks should be skipped"
        );
        let local = PortConfig { local: true, ..port.clone() };
        assert_eq!(checked_addrs(&assignments(local, true), "aa"), ["192.0.2.2:80"]);
        let loopback = PortConfig { host_ip: "127.0.0.1".into(), ..port.clone() };
        assert_eq!(checked_addrs(&assignments(loopback, true), "c"), ["127.0.0.1:80"]);
        let foreign = PortConfig { host_ip: "192.0.2.77".into(), ..port };
        assert!(checked_addrs(&assignments(foreign, true), "c").is_empty());
    }

    #[test]
    fn skips_a_port_that_may_deny_the_node() {
        for (allow, expected) in [("192.0.2.0/24", 0), ("0.0.0.0/0", 2)] {
            let allow = vec![allow.to_owned()];
            let port = PortConfig { published: 80, target: 80, allow, ..PortConfig::default() };
            assert_eq!(checked_addrs(&assignments(port, true), "c").len(), expected);
        }
    }

    #[test]
    fn dead_path_explains_a_failure_of_the_port_on_that_peer() {
        let assignments = assignments(PortConfig { published: 80, ..Default::default() }, true);
        let port = expected_open_ports(&assignments, Id::new("c"), "192.0.2.3").remove(1);
        let dead = PeerAssignment { id: "a".into(), hostname: "a".into(), ..Default::default() };

        assert!(explaining_peer(&port, &assignments, &[&dead]).is_some());
    }

    #[test]
    fn dead_path_explains_a_failure_only_if_it_leads_to_all_tasks() {
        let mut assignments = assignments(PortConfig { published: 80, ..Default::default() }, true);
        let port = expected_open_ports(&assignments, Id::new("c"), "192.0.2.3").remove(0);
        let is_explained = |assignments: &Assignments, dead_id: &str| {
            let dead = PeerAssignment { id: dead_id.into(), ..PeerAssignment::default() };
            explaining_peer(&port, assignments, &[&dead]).is_some()
        };

        assert!(is_explained(&assignments, "b"));
        assert!(!is_explained(&assignments, "a"));

        let endpoint = Arc::make_mut(assignments.endpoints.values_mut().next().unwrap());
        endpoint.backends.push(Backend { node_id: "a".into(), ready: true, ..Backend::default() });
        assert!(!is_explained(&assignments, "b"));
    }
}
