//! Converts assignments to data plane configuration: network tables and ingress ports. Performs no
//! I/O.

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::Ipv4Net;
use swarm_api::id::Id;
use swarm_api::network::port::host_addresses;
use swarm_api::{
    Backend, Driver, EndpointAssignment, LbPolicy, NetworkAssignment, NetworkSpec, Node,
    NodeAddress, PeerAssignment, PortConfig, Protocol,
};
use swarm_network_policy::Policy;
use swarm_overlay_net::{
    Balance, BalancePolicy, IngressPort, Ipv6Subnet, LanNetwork, LanOptions, MAX_IDLE_SECS, Mesh,
    MeshPeer, NetworkTable, Peer, Policies, Protocol as NetProtocol, PublicKey, RemoteEndpoint,
    TunnelKey, TunnelSecret, Vip,
};
use zeroize::Zeroizing;

use crate::assignment::Assignments;
use crate::networks::paths::add_join_addresses;
use crate::networks::policy::allow_list;

/// Error returned when a network cannot be configured yet. Reported by the tasks waiting for the
/// network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The allocator has not assigned an address to this node.
    #[error(
        "this node has no address in network {0} yet: the subnet may be exhausted, check it \
         with 'network inspect'"
    )]
    NoNodeAddress(String),
    /// A field of the assignment cannot be parsed.
    #[error("network {network}: invalid {field} \"{value}\"")]
    Invalid {
        /// Name of the network.
        network: String,
        /// Name of the invalid field.
        field: &'static str,
        /// The invalid value.
        value: String,
    },
}

/// Builds the table of `network` for node `local_id`.
pub fn network_table(
    assignments: &Assignments,
    network: &NetworkAssignment,
    local_id: &Id<Node>,
) -> Result<NetworkTable, PlanError> {
    let node_address = match driver(network) {
        // Each node has a separate bridge, so the gateway address is not shared.
        Driver::Bridge => &network.gateway,
        _ if network.node_address.is_empty() => {
            return Err(PlanError::NoNodeAddress(network.name.clone()));
        }
        _ => &network.node_address,
    };

    let spec = network.spec.as_ref();
    let is_ingress = spec.is_some_and(|spec| spec.ingress);
    let peers = peers(assignments, network);
    let endpoints = reachable_endpoints(assignments, network, local_id);

    Ok(NetworkTable {
        id: network.id.clone(),
        name: network.name.clone(),
        vni: network.vni,
        subnet: parse_field(network, "subnet", &network.subnet)?,
        extra_subnets: extra_subnets(network)?,
        ipv6: ipv6_subnet(network)?,
        gateway: parse_field(network, "gateway", &network.gateway)?,
        node_address: parse_field(network, "node address", node_address)?,
        mtu: configured_mtu(network)?,
        internal: spec.is_some_and(|spec| spec.internal),
        host_reachable: false,
        isolated_range: None,
        uplink: Default::default(),
        ingress: is_ingress,
        encrypted: spec.is_none_or(NetworkSpec::is_encrypted),
        endpoints: remote_endpoints(&endpoints, local_id, &peers),
        static_ipv6: endpoints
            .iter()
            .flat_map(|endpoint| &endpoint.backends)
            .filter_map(static_ipv6)
            .collect(),
        unreachable: Default::default(),
        peers,
        vips: endpoints.iter().filter_map(|endpoint| vip_config(endpoint, is_ingress)).collect(),
    })
}

/// Returns the network's driver.
pub fn driver(network: &NetworkAssignment) -> Driver {
    Driver::from_spec(network.spec.as_ref())
}

/// Returns the services on the network with the tasks reachable from this node. On a bridge
/// network, these are only the local tasks.
pub fn reachable_endpoints<'a>(
    assignments: &'a Assignments,
    network: &'a NetworkAssignment,
    local_id: &Id<Node>,
) -> Vec<Cow<'a, EndpointAssignment>> {
    let all = assignments.endpoints_on(network.id());
    if driver(network) != Driver::Bridge {
        return all.map(Cow::Borrowed).collect();
    }

    let mut endpoints = Vec::new();
    for endpoint in all {
        let mut local_only = endpoint.clone();
        local_only.backends.retain(|backend| backend.node_id() == local_id);
        endpoints.push(Cow::Owned(local_only));
    }
    endpoints
}

/// Returns the data plane configuration of a macvlan or ipvlan network, and all of its IPv4
/// subnets.
pub fn lan_network(
    network: &NetworkAssignment,
    options: LanOptions,
) -> Result<(LanNetwork, Vec<Ipv4Net>), PlanError> {
    let subnet = parse_field(network, "subnet", &network.subnet)?;
    let gateway = parse_field(network, "gateway", &network.gateway)?;
    let ipv6 = ipv6_subnet(network)?;
    let internal = network.spec.as_ref().is_some_and(|spec| spec.internal);
    let subnets = [vec![subnet], extra_subnets(network)?].concat();

    Ok((LanNetwork { options, subnet, gateway, ipv6, internal }, subnets))
}

/// Builds the WireGuard mesh for encrypted networks from the peers and the shared secrets.
/// `join_addresses` are those at which this node first reached a manager.
pub fn wireguard_mesh(assignments: &Assignments, join_addresses: &[IpAddr]) -> Mesh {
    let mut secrets = Vec::with_capacity(assignments.tunnel_secrets.len());
    for (&epoch, secret) in &assignments.tunnel_secrets {
        if let Ok(secret) = secret.as_slice().try_into() {
            secrets.push(TunnelSecret { epoch, secret: Zeroizing::new(secret) });
        }
    }

    // Managers are the best relays, because every node can reach them.
    let mut nodes: Vec<&PeerAssignment> = assignments.peers.values().map(|peer| &**peer).collect();
    nodes.sort_by_key(|peer| (!peer.manager, peer.translated));
    let manager_count = nodes.iter().filter(|peer| peer.manager).count();

    // Keep peers that report the same address. A node that left and rejoined is listed twice, and
    // only its newer keys complete a handshake.
    let mut peers: Vec<MeshPeer> = nodes.iter().copied().map(mesh_peer).collect();
    add_join_addresses(&mut peers[..manager_count], join_addresses);

    Mesh { secrets, peers }
}

fn mesh_peer(peer: &PeerAssignment) -> MeshPeer {
    let endpoints = peer.endpoints.iter().filter_map(|address| address.parse().ok()).collect();

    let mut keys = Vec::new();
    for key in &peer.tunnel_keys {
        if let Some(public) = PublicKey::from_slice(&key.public_key) {
            keys.push(TunnelKey { public, epoch: key.epoch });
        }
    }
    MeshPeer { id: peer.id.clone(), endpoints, keys }
}

fn extra_subnets(network: &NetworkAssignment) -> Result<Vec<Ipv4Net>, PlanError> {
    network.extra_subnets.iter().map(|text| parse_field(network, "subnet", text)).collect()
}

pub(crate) fn ipv6_subnet(network: &NetworkAssignment) -> Result<Option<Ipv6Subnet>, PlanError> {
    if network.subnet6.is_empty() {
        return Ok(None);
    }

    let subnet = parse_field(network, "subnet", &network.subnet6)?;
    let gateway = parse_field(network, "gateway", &network.gateway6)?;
    Ok(Some(Ipv6Subnet { subnet, gateway }))
}

/// Returns the IPv4 address and the static IPv6 address of a task that has one.
pub(crate) fn static_ipv6(backend: &Backend) -> Option<(Ipv4Addr, Ipv6Addr)> {
    let ipv6 = backend.static_ipv6.parse().ok()?;
    Some((backend.address.parse().ok()?, ipv6))
}

/// Returns the ports published on every node, with the clients that `policies` allow.
pub fn ingress_ports(assignments: &Assignments, policies: &Policies) -> Vec<IngressPort> {
    let mut ports = Vec::new();
    for endpoint in assignments.endpoints.values().filter(|endpoint| !endpoint.ports.is_empty()) {
        let Ok(vip) = endpoint.virtual_ip.parse() else { continue };
        let policy = policies.get(&endpoint.service_id).map(|policy| policy.as_ref());
        let service = &endpoint.service_name;
        let handover = assignments.port_handover(service).map(super::port_handover::to_net);
        for port in &endpoint.ports {
            let port = ingress_port(port, vip, service, policy);
            ports.extend(port.map(|port| IngressPort { handover, ..port }));
        }
    }
    ports
}

fn ingress_port(
    port: &PortConfig,
    vip: Ipv4Addr,
    service: &str,
    policy: Option<&Policy>,
) -> Option<IngressPort> {
    let protocol = to_net_protocol(port.protocol());
    let target = u16::try_from(port.target).ok()?;

    Some(IngressPort {
        protocol,
        published: u16::try_from(port.published).ok()?,
        target,
        vip,
        // Skip the port if the address is invalid, rather than publishing it on all addresses.
        host_ip: Some(host_addresses(&port.host_ip)?),
        local: port.local,
        service: service.to_owned(),
        clients: protocol.published_clients(target, &allow_list(port), policy),
        handover: None,
    })
}

/// Converts a protocol to its data plane type.
pub fn to_net_protocol(protocol: Protocol) -> NetProtocol {
    match protocol {
        Protocol::Tcp => NetProtocol::Tcp,
        Protocol::Udp => NetProtocol::Udp,
        Protocol::Sctp => NetProtocol::Sctp,
    }
}

/// The inverse of [`to_net_protocol`].
pub fn to_api_protocol(protocol: NetProtocol) -> Protocol {
    match protocol {
        NetProtocol::Tcp => Protocol::Tcp,
        NetProtocol::Udp => Protocol::Udp,
        NetProtocol::Sctp => Protocol::Sctp,
    }
}

/// Returns whether a backend is eligible for new connections. Callers set `needs_ready` if the
/// service has a ready task. Until then, starting tasks are eligible too, because they may depend
/// on each other to become ready.
pub(crate) fn is_eligible(backend: &Backend, needs_ready: bool) -> bool {
    backend.ready || (backend.starting && !needs_ready)
}

/// Builds the service's virtual IP configuration. Ingress traffic is only sent to ready tasks.
fn vip_config(endpoint: &EndpointAssignment, is_ingress: bool) -> Option<Vip> {
    let needs_ready = is_ingress || endpoint.backends.iter().any(|backend| backend.ready);
    let mut backends: Vec<Ipv4Addr> = endpoint
        .backends
        .iter()
        .filter(|backend| is_eligible(backend, needs_ready))
        .filter_map(|backend| backend.address.parse().ok())
        .collect();
    // Sort so that every node maps a client to the same backend.
    backends.sort_unstable();

    Some(Vip {
        address: endpoint.virtual_ip.parse().ok()?,
        backends,
        balance: load_balancing_config(endpoint),
    })
}

fn load_balancing_config(endpoint: &EndpointAssignment) -> Balance {
    let policy = match endpoint.lb_policy() {
        LbPolicy::RoundRobin => BalancePolicy::RoundRobin,
        LbPolicy::Random => BalancePolicy::Random,
        LbPolicy::SourceHash => BalancePolicy::SourceHash,
    };

    // API validation only accepts whole seconds from 1 to the maximum.
    let idle_timeout_secs = endpoint.idle_timeout.as_ref().map(|timeout| {
        u32::try_from(timeout.seconds).unwrap_or(MAX_IDLE_SECS).clamp(1, MAX_IDLE_SECS)
    });
    Balance { policy, idle_timeout_secs }
}

/// Returns the addresses of tasks on other nodes, each with the node through which it is routed.
fn remote_endpoints(
    services: &[Cow<'_, EndpointAssignment>],
    local_id: &Id<Node>,
    nodes: &[Peer],
) -> Vec<RemoteEndpoint> {
    // There is no route to a task until its node has joined the network, and thus is in `nodes`.
    let mut routes: HashMap<&Id<Node>, Ipv4Addr> = HashMap::new();
    for node in nodes {
        let node_id = Id::new(&node.id);
        if node_id != local_id {
            routes.insert(node_id, node.node_address);
        }
    }

    let mut endpoints = Vec::new();
    for backend in services.iter().flat_map(|service| &service.backends) {
        if let Some(&node_address) = routes.get(backend.node_id())
            && let Ok(address) = backend.address.parse()
        {
            endpoints.push(RemoteEndpoint { address, node_address });
        }
    }

    // Remove duplicates, because a task may be listed in more than one endpoint.
    endpoints.sort_unstable_by_key(|endpoint| (endpoint.address, endpoint.node_address));
    endpoints.dedup_by_key(|endpoint| endpoint.address);
    endpoints
}

fn peers(assignments: &Assignments, network: &NetworkAssignment) -> Vec<Peer> {
    let nodes = assignments.nodes_on(network.id()).iter();
    nodes.filter_map(|node| network_peer(assignments, node, network)).collect()
}

/// Returns `None` for this node, and for one that is not a peer yet or has an invalid address.
fn network_peer(
    assignments: &Assignments,
    node: &NodeAddress,
    network: &NetworkAssignment,
) -> Option<Peer> {
    let peer = assignments.peers.get(node.node_id())?;
    Some(Peer {
        id: peer.id.clone(),
        underlay: peer.data_path_addr.parse().ok()?,
        node_address: node.address.parse().ok()?,
        mtu: peer_mtu(network, peer.data_path_mtu),
    })
}

/// Returns the link MTU of a peer, which may lower the network's MTU on this node. Returns `None`
/// if the peer reports none or the network has an explicit MTU.
///
/// The peer's report is unverified, so a value below the minimum of real links and IPv6 is raised.
fn peer_mtu(network: &NetworkAssignment, reported: u32) -> Option<u32> {
    /// The minimum link MTU of IPv6 (RFC 8200), in bytes.
    const MIN_LINK_MTU: u32 = 1280;
    let is_mtu_automatic = matches!(configured_mtu(network), Ok(None));
    if reported == 0 || !is_mtu_automatic {
        return None;
    }

    // IPv6 packets of the minimum size must still fit after they are encapsulated.
    let mut min_mtu = MIN_LINK_MTU;
    if !network.subnet6.is_empty()
        && let Some(spec) = &network.spec
    {
        let (_, overhead) = spec.encapsulation();
        min_mtu += overhead;
    }
    Some(reported.max(min_mtu))
}

fn configured_mtu(network: &NetworkAssignment) -> Result<Option<u32>, PlanError> {
    let Some(spec) = &network.spec else { return Ok(None) };
    let options = &spec.driver_opts;
    match options.get("mtu").or_else(|| options.get("com.docker.network.driver.mtu")) {
        Some(value) => Ok(Some(parse_field(network, "mtu", value)?)),
        None => Ok(None),
    }
}

fn parse_field<T: std::str::FromStr>(
    network: &NetworkAssignment,
    field: &'static str,
    value: &str,
) -> Result<T, PlanError> {
    value.parse().map_err(|_| PlanError::Invalid {
        network: network.name.clone(),
        field,
        value: value.to_owned(),
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use super::*;
    use swarm_api::id::IdBuf;
    use swarm_api::{NetworkNodesAssignment, PeerAssignment};

    pub(crate) fn fixture() -> (Assignments, NetworkAssignment) {
        let backend = |task: &str, address: &str, node: &str, ready| Backend {
            task_id: task.into(),
            task_name: format!("web.1.{task}"),
            address: address.into(),
            node_id: node.into(),
            ready,
            ..Backend::default()
        };
        let endpoint = EndpointAssignment {
            id: "s1/net1".into(),
            service_name: "stack_web".into(),
            network_id: "net1".into(),
            virtual_ip: "10.0.1.2".into(),
            aliases: vec!["web".into()],
            backends: vec![
                backend("t1", "10.0.1.5", "n1", true),
                backend("t2", "10.0.1.6", "n2", true),
                backend("t3", "10.0.1.7", "n2", false),
            ],
            ..EndpointAssignment::default()
        };
        let peer = PeerAssignment {
            id: "n2".into(),
            data_path_addr: "192.168.7.2".into(),
            ready: true,
            ..PeerAssignment::default()
        };
        let nodes = [("n1", "10.0.1.8"), ("n2", "10.0.1.9"), ("n9", "10.0.1.99")]
            .map(|(id, address)| NodeAddress { node_id: id.into(), address: address.into() });
        let nodes = NetworkNodesAssignment { id: "net1".into(), nodes: nodes.into(), digest: 0 };
        let assignments = Assignments {
            network_nodes: [(nodes.id().to_owned(), nodes.into())].into(),
            endpoints: [(endpoint.id.clone(), endpoint.into())].into(),
            peers: [(peer.id().to_owned(), peer.into())].into(),
            ..Assignments::default()
        };
        let network = NetworkAssignment {
            id: "net1".into(),
            name: "shop".into(),
            vni: 4097,
            subnet: "10.0.1.0/24".into(),
            gateway: "10.0.1.1".into(),
            node_address: "10.0.1.8".into(),
            ..NetworkAssignment::default()
        };
        (assignments, network)
    }

    #[test]
    fn peer_mtu_is_clamped() {
        let (_, mut network) = fixture();
        network.spec = Some(NetworkSpec::default());
        assert_eq!([0, 1, 1400].map(|mtu| peer_mtu(&network, mtu)), [None, Some(1280), Some(1400)]);
        network.subnet6 = "fd00:1::/64".into();
        assert_eq!(peer_mtu(&network, 1), Some(1390));
        network.spec.as_mut().unwrap().driver_opts.insert("mtu".into(), "1300".into());
        assert_eq!(peer_mtu(&network, 1), None);
    }

    #[test]
    fn routes_remote_tasks_before_they_are_ready() {
        let (assignments, network) = fixture();
        let table = network_table(&assignments, &network, Id::new("n1")).unwrap();
        let remote: Vec<_> = table.endpoints.iter().map(|e| e.address.to_string()).collect();
        assert_eq!(remote, ["10.0.1.6", "10.0.1.7"]);
        assert_eq!(table.vips[0].backends.len(), 2);
        assert_eq!(table.peers.len(), 1);
    }

    #[test]
    fn routes_the_listed_tasks_of_down_nodes() {
        let (mut assignments, network) = fixture();
        Arc::make_mut(assignments.peers.get_mut(Id::new("n2")).unwrap()).ready = false;
        let table = network_table(&assignments, &network, Id::new("n1")).unwrap();
        let remote: Vec<_> = table.endpoints.iter().map(|e| e.address.to_string()).collect();
        assert_eq!(remote, ["10.0.1.6", "10.0.1.7"]);
        assert_eq!(table.peers.len(), 1, "down node should remain a peer");
    }

    #[test]
    fn ipv6_network_derives_task_addresses() {
        let (assignments, mut network) = fixture();
        network.subnet6 = "fd00:1::/64".into();
        network.gateway6 = "fd00:1::1".into();
        network.extra_subnets = vec!["10.0.2.0/24".into()];
        let table = network_table(&assignments, &network, Id::new("n1")).unwrap();
        assert_eq!(table.extra_subnets.len(), 1);
        let ipv6 = table.ipv6.unwrap();
        let ipv4: Ipv4Addr = "10.0.1.5".parse().unwrap();
        // The node must derive the same address as the managers.
        assert_eq!(
            ipv6.derive_address(ipv4),
            swarm_api::network::subnet::derive_ipv6(ipv6.subnet, ipv4)
        );
    }

    #[test]
    fn bridge_network_contains_only_local_tasks() {
        let (assignments, mut network) = fixture();
        let spec = swarm_api::NetworkSpec { driver: "bridge".into(), ..Default::default() };
        network.spec = Some(spec);
        network.node_address.clear();
        let table = network_table(&assignments, &network, Id::new("n2")).unwrap();
        assert_eq!((table.endpoints.len(), table.node_address), (0, table.gateway));
        assert_eq!(table.vips[0].backends, ["10.0.1.6".parse::<Ipv4Addr>().unwrap()]);
    }

    #[test]
    fn encryption_is_default_and_overhead_matches_managers() {
        let (assignments, mut network) = fixture();
        for value in [None, Some("false")] {
            let mut spec = NetworkSpec::default();
            spec.driver_opts.extend(value.map(|v| ("encrypted".to_owned(), v.to_owned())));
            let expected = swarm_overlay_net::encapsulation(value.is_none());
            assert_eq!(spec.encapsulation(), expected);
            network.spec = Some(spec);
            assert_eq!(
                network_table(&assignments, &network, Id::new("n1")).unwrap().encrypted,
                value.is_none()
            );
        }
    }

    #[test]
    fn peer_cannot_hijack_address_of_another_node() {
        let (mut assignments, network) = fixture();
        let key = |n| swarm_api::TunnelKey { public_key: vec![n; 32], epoch: 1 };
        let impostor = PeerAssignment {
            id: "n9".into(),
            data_path_addr: "192.168.7.2".into(),
            tunnel_keys: vec![key(9)],
            ready: true,
            ..PeerAssignment::default()
        };
        let genuine = Arc::make_mut(assignments.peers.get_mut(Id::new("n2")).unwrap());
        (genuine.ready, genuine.tunnel_keys) = (true, vec![key(2)]);
        assignments.peers.insert(IdBuf::new("n9"), impostor.into());
        assignments.tunnel_secrets.insert(1, Arc::new(vec![5; 32].into()));
        let mesh = wireguard_mesh(&assignments, &[]);
        let keys = |id: &str| mesh.peers.iter().find(|peer| peer.id == id).unwrap().keys.clone();
        assert_eq!((mesh.secrets.len(), mesh.peers.len()), (1, 2));
        assert_eq!(
            (keys("n2")[0].public.bytes(), keys("n9")[0].public.bytes()),
            (&[2; 32], &[9; 32])
        );
        let table = network_table(&assignments, &network, Id::new("n1")).unwrap();
        let node_address: Ipv4Addr = "10.0.1.9".parse().unwrap();
        assert!(table.endpoints.iter().all(|endpoint| endpoint.node_address == node_address));
    }

    #[test]
    fn fails_without_node_address() {
        let (assignments, mut network) = fixture();
        network.node_address.clear();
        assert!(matches!(
            network_table(&assignments, &network, Id::new("n1")),
            Err(PlanError::NoNodeAddress(_))
        ));
    }

    #[test]
    fn converts_ports_and_policies_and_sorts_backends() {
        let (mut assignments, network) = fixture();
        let endpoint = Arc::make_mut(assignments.endpoints.get_mut("s1/net1").unwrap());
        endpoint.backends.reverse();
        endpoint.set_lb_policy(LbPolicy::SourceHash);
        endpoint.idle_timeout = Some(prost_types::Duration { seconds: 90, nanos: 0 });
        let port = |host_ip: &str| PortConfig {
            published: 80,
            target: 8080,
            host_ip: host_ip.into(),
            local: true,
            ..PortConfig::default()
        };
        endpoint.ports = vec![port("127.0.0.1"), port("nowhere")];
        let table = network_table(&assignments, &network, Id::new("n1")).unwrap();
        let service = &table.vips[0];
        assert!(service.backends.is_sorted());
        assert_eq!(
            service.balance,
            Balance { policy: BalancePolicy::SourceHash, idle_timeout_secs: Some(90) }
        );
        let ports = ingress_ports(&assignments, &Policies::new());
        assert_eq!(ports.len(), 1, "invalid host IP should not publish on all addresses");
        assert_eq!((ports[0].host_ip, ports[0].local), ("127.0.0.1/32".parse().ok(), true));
    }
}
