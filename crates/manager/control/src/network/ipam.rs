//! Validation of user-specified subnets: syntax, expansion and overlaps.
//!
//! Subnets of two networks may overlap unless a container could attach to both. No subnet may overlap with the ingress
//! network, and the networks of a service may not overlap with each other.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::subnet::{MAX_IPV6_PREFIX_LEN, subnets_overlap};
use swarm_api::{IpamConfig, Network, NetworkSpec, Node, Service, name};
use swarm_orchestrator::host_routes;
use swarm_raft_store::View;

use crate::in_use;

/// Maximum number of subnets in a spec. They are compared pairwise.
const MAX_SUBNETS: usize = 256;
/// Maximum IPv4 prefix length. Fits a gateway, a service, a node and three tasks.
const MAX_PREFIX_LEN: u8 = 29;

/// Minimum ingress prefix length. The ingress network identifies nodes by 16 bits of their addresses.
const MIN_INGRESS_PREFIX_LEN: u8 = 16;
/// Maximum number of ingress addresses. Two of the 65,536 values are reserved.
const MAX_INGRESS_ADDRESSES: u64 = (1 << 16) - 2;

/// Validates the subnets in `spec`. Errors include the invalid value.
pub fn check(name: &str, spec: &NetworkSpec) -> Result<(), ApiError> {
    let invalid = |message: String| ApiError::Invalid(format!("network {name}: {message}"));
    if spec.ipam.len() > MAX_SUBNETS {
        let count = spec.ipam.len();
        return Err(invalid(format!("too many subnets: {count}, the limit is {MAX_SUBNETS}")));
    }
    let mut ipv4_subnets: Vec<Ipv4Net> = Vec::new();
    let mut ipv6_count = 0;
    for config in &spec.ipam {
        if config.subnet.is_empty() {
            return Err(invalid(
                "every ip-range or gateway must have a corresponding subnet".into(),
            ));
        }
        match config.subnet.parse::<IpNet>() {
            Ok(IpNet::V4(subnet)) => {
                check_ipv4(config, subnet, ipv4_subnets.first()).map_err(invalid)?;
                if ipv4_subnets.iter().any(|other| subnets_overlap(other, &subnet)) {
                    let message = "multiple overlapping subnet configuration is not supported";
                    return Err(invalid(message.into()));
                }
                ipv4_subnets.push(subnet);
            }
            Ok(IpNet::V6(subnet)) if spec.ipv6 => {
                check_ipv6(config, subnet).map_err(invalid)?;
                ipv6_count += 1;
            }
            Ok(IpNet::V6(subnet)) => {
                return Err(invalid(format!(
                    "subnet {subnet} requires IPv6: create the network with --ipv6"
                )));
            }
            Err(_) => return Err(invalid(format!("subnet {} is not valid", config.subnet))),
        }
    }
    let oversized =
        ipv4_subnets.iter().find(|net| spec.ingress && net.prefix_len() < MIN_INGRESS_PREFIX_LEN);
    if let Some(net) = oversized {
        return Err(invalid(format!(
            "subnet {net} is too large, /{MIN_INGRESS_PREFIX_LEN} is the largest"
        )));
    }
    let sizes = ipv4_subnets.iter().map(|net| 1_u64 << (32 - net.prefix_len()));
    if spec.ingress && ipv4_subnets.len() > 1 && sizes.sum::<u64>() > MAX_INGRESS_ADDRESSES {
        let message =
            format!("subnets contain more than {MAX_INGRESS_ADDRESSES} addresses in total");
        return Err(invalid(message));
    }
    match ipv6_count {
        0 | 1 => Ok(()),
        n => Err(invalid(format!("only one IPv6 subnet is supported, got {n}"))),
    }
}

fn check_ipv4(config: &IpamConfig, subnet: Ipv4Net, first: Option<&Ipv4Net>) -> Result<(), String> {
    if subnet.prefix_len() > MAX_PREFIX_LEN {
        return Err(format!("subnet {subnet} is too small, /{MAX_PREFIX_LEN} is the smallest"));
    }
    if subnet.addr() != subnet.network() {
        return Err(format!("{subnet} has host bits set, did you mean {}", subnet.trunc()));
    }
    let in_subnet = |value: &str| value.parse::<Ipv4Addr>().is_ok_and(|a| subnet.contains(&a));
    check_in_subnet("gateway", &config.gateway, subnet.into(), in_subnet)?;
    if let Some(first) = first.filter(|_| !config.gateway.is_empty()) {
        let gateway = &config.gateway;
        return Err(format!(
            "gateway {gateway}: a network has a single gateway, which must be in subnet {first}"
        ));
    }
    check_in_subnet("ip-range", &config.ip_range, subnet.into(), |value| {
        value.parse::<Ipv4Net>().is_ok_and(|range| subnet.contains(&range))
    })?;
    config
        .reserved
        .values()
        .try_for_each(|a| check_in_subnet("aux-address", a, subnet.into(), in_subnet))
}

fn check_ipv6(config: &IpamConfig, subnet: Ipv6Net) -> Result<(), String> {
    if subnet.prefix_len() > MAX_IPV6_PREFIX_LEN {
        return Err(format!(
            "subnet {subnet} is too small, /{MAX_IPV6_PREFIX_LEN} is the smallest: IPv6 \
             addresses embed the IPv4 address"
        ));
    }
    if subnet.addr() != subnet.network() {
        return Err(format!("{subnet} has host bits set, did you mean {}", subnet.trunc()));
    }
    if !config.ip_range.is_empty() {
        let range = &config.ip_range;
        return Err(format!(
            "ip-range {range} is not supported: IPv6 addresses are derived from IPv4 addresses"
        ));
    }
    let in_subnet = |value: &str| value.parse::<Ipv6Addr>().is_ok_and(|a| subnet.contains(&a));
    check_in_subnet("gateway", &config.gateway, subnet.into(), in_subnet)?;
    config
        .reserved
        .values()
        .try_for_each(|a| check_in_subnet("aux-address", a, subnet.into(), in_subnet))
}

fn check_in_subnet(
    field: &str,
    value: &str,
    subnet: IpNet,
    in_subnet: impl Fn(&str) -> bool,
) -> Result<(), String> {
    if value.is_empty() || in_subnet(value) {
        Ok(())
    } else {
        Err(format!("{field} {value} is not valid or not in {subnet}"))
    }
}

/// Rejects an update that would exclude any of the network's current addresses.
pub fn check_not_shrinking(network: &Network, new_spec: &NetworkSpec) -> Result<(), ApiError> {
    let name = network.name();
    let invalid = |message: String| Err(ApiError::Invalid(format!("network {name}: {message}")));
    let requested =
        Network { spec: Some(new_spec.clone()), ..Network::default() }.configured_subnets();
    if requested.is_empty() && network.configured_subnets().is_empty() {
        return Ok(());
    }
    for current in network.subnets() {
        if !requested.iter().any(|subnet| subnet.contains(&current)) {
            return invalid(format!(
                "subnet {current} can only be expanded: its addresses are in use"
            ));
        }
    }
    let current_gateway = network.gateway.parse::<Ipv4Addr>();
    let first = requested.first();
    if let (Ok(gateway), Some(first)) = (current_gateway, first)
        && !first.contains(&gateway)
    {
        return invalid(format!("gateway {gateway} must be in the first subnet, got {first}"));
    }
    let gateways = new_spec.ipam.iter().filter_map(|c| c.gateway.parse::<IpAddr>().ok());
    let current = [&network.gateway, &network.gateway6];
    for gateway in gateways {
        if current.iter().all(|current| current.parse() != Ok(gateway)) {
            return invalid(format!("gateway {gateway} cannot replace {}", current[0]));
        }
    }
    let ipv6_subnet =
        |spec: &NetworkSpec| spec.ipam.iter().find_map(|c| c.subnet.parse::<Ipv6Net>().ok());
    if ipv6_subnet(new_spec).is_none_or(|subnet| network.ipv6_subnet() == Some(subnet)) {
        Ok(())
    } else {
        invalid("the IPv6 subnet cannot be changed".into())
    }
}

/// Returns the first of `candidates` that overlaps with `network`, along with both subnets.
pub fn find_overlap<'a>(
    network: &Network,
    candidates: impl Iterator<Item = &'a Network>,
) -> Option<(&'a Network, IpNet, IpNet)> {
    let (subnets, ipv6) = (network.claimed_subnets(), network.ipv6_subnet());
    candidates.filter(|other| other.id != network.id).find_map(|other| {
        let other_subnets = other.claimed_subnets();
        let pairs = subnets.iter().flat_map(|a| other_subnets.iter().map(move |b| (*a, *b)));
        let ipv4_overlap = pairs.into_iter().find(|(a, b)| subnets_overlap(a, b));
        let ipv6_overlap =
            ipv6.zip(other.ipv6_subnet()).filter(|(a, b)| a.contains(b) || b.contains(a));
        let ipv4_overlap = ipv4_overlap.map(|(a, b)| (IpNet::from(a), IpNet::from(b)));
        let (a, b) = ipv4_overlap.or_else(|| ipv6_overlap.map(|(a, b)| (a.into(), b.into())))?;
        Some((other, a, b))
    })
}

/// Rejects overlaps with the ingress network, to which any service may later attach.
pub fn check_ingress_overlap(view: &View, network: &Network) -> Result<(), ApiError> {
    let candidates = view.all::<Network>().filter(|o| o.is_ingress() || network.is_ingress());
    match find_overlap(network, candidates) {
        None => Ok(()),
        Some((other, subnet, other_subnet)) => Err(ApiError::Conflict(format!(
            "subnet {subnet} of network {} overlaps with subnet {other_subnet} of network {}",
            network.name(),
            other.name()
        ))),
    }
}

/// Rejects subnets that overlap with another network of an attached service, task or container.
pub fn check_attached_overlap(view: &View, network: &Network) -> Result<(), ApiError> {
    for service in view.services_using_network(&network.id) {
        if let Some((other, subnet, other_subnet)) =
            find_overlap(network, service_networks(view, service))
        {
            return Err(ApiError::Conflict(format!(
                "subnet {subnet} of network {} overlaps with subnet {other_subnet} of network \
                 {}, and service {} is attached to both",
                network.name(),
                other.name(),
                service.name()
            )));
        }
    }
    for task in in_use::connected_tasks(view, &network.id) {
        let networks = task.networks.iter().filter_map(|a| view.get::<Network>(&a.network_id));
        if let Some((other, subnet, other_subnet)) = find_overlap(network, networks) {
            return Err(ApiError::Conflict(format!(
                "subnet {subnet} of network {} overlaps with subnet {other_subnet} of network {}, \
                 and task {} is connected to both",
                network.name(),
                other.name(),
                task.slot_name()
            )));
        }
    }
    for (node, attachment) in in_use::attached_containers(view, &network.id) {
        let attachments = node
            .container_attachments
            .iter()
            .filter(|other| other.container_id == attachment.container_id);
        let networks = attachments.filter_map(|other| view.get::<Network>(&other.network_id));
        if let Some((other, subnet, other_subnet)) = find_overlap(network, networks) {
            return Err(ApiError::Conflict(format!(
                "subnet {subnet} of network {} overlaps with subnet {other_subnet} of network \
                 {}, and container {} on node {} is attached to both",
                network.name(),
                other.name(),
                attachment.name,
                node.hostname()
            )));
        }
    }
    Ok(())
}

fn service_networks<'a>(view: &'a View, service: &'a Service) -> impl Iterator<Item = &'a Network> {
    let targets = service.networks().iter().map(|n| n.target.as_str());
    targets.filter(|id| !name::is_predefined_network(id)).filter_map(|id| view.get::<Network>(id))
}

/// Returns warnings about overlapping networks and host routes.
pub fn warnings(view: &View, network: &Network) -> Vec<String> {
    let overlaps = view.all::<Network>().filter_map(|o| find_overlap(network, std::iter::once(o)));
    let overlaps = overlaps.map(|(other, subnet, other_subnet)| {
        format!(
            "subnet {subnet} overlaps with subnet {other_subnet} of network {}: a service \
             cannot attach to both",
            other.name()
        )
    });
    overlaps.chain(host_route_warnings(view, network)).collect()
}

/// Returns warnings for host routes that overlap with the network. LAN networks intentionally share the hosts' subnet.
fn host_route_warnings(view: &View, network: &Network) -> Vec<String> {
    if network.driver().is_lan() {
        return Vec::new();
    }
    let mut warnings = Vec::new();
    for subnet in network.configured_subnets() {
        let overlapping_route =
            |node: &Node| host_routes(node).find(|route| subnets_overlap(route, &subnet));
        let mut overlaps =
            view.all::<Node>().filter_map(|node| Some((node, overlapping_route(node)?)));
        let Some((node, route)) = overlaps.next() else { continue };
        let suffix = match overlaps.count() {
            0 => String::new(),
            more => format!(" (and {more} more)"),
        };
        warnings.push(format!(
            "subnet {subnet} overlaps with host route {route} on node {}{suffix}: containers in \
             network {} cannot reach hosts on that route",
            node.hostname(),
            network.name()
        ));
    }
    warnings
}
