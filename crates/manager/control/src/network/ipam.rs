//! Validation of user-specified subnets: syntax, expansion and overlaps.
//!
//! Subnets of two networks may overlap unless a container could attach to both. No subnet may
//! overlap with the ingress network, and the networks of a service may not overlap with each other.
//!
//! A network's *configured* subnets are those in its spec. Its *allocated* subnets are those in
//! use, which the allocator chooses if none are configured. Overlap checks consider both, as the
//! *claimed* subnets.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::network::subnet::{MAX_IPV6_PREFIX_LEN, subnets_overlap};
use swarm_api::object::Stored;
use swarm_api::{IpamConfig, Network, NetworkSpec, Node, Service, name};
use swarm_orchestrator::host_routes;
use swarm_raft_store::View;

use crate::in_use;

/// Maximum number of subnets in a spec. They are compared pairwise.
const MAX_SUBNETS: usize = 256;
/// Maximum IPv4 prefix length. Fits a gateway, a service, a node and three tasks.
const MAX_PREFIX_LEN: u8 = 29;

/// Minimum ingress prefix length. The ingress network identifies nodes by 16 bits of their
/// addresses.
const MIN_INGRESS_PREFIX_LEN: u8 = 16;
/// Maximum number of ingress addresses. Two of the 65,536 values are reserved.
const MAX_INGRESS_ADDRESSES: u64 = (1 << 16) - 2;

/// Why the subnets of a network spec are rejected.
#[derive(Debug, thiserror::Error)]
enum SubnetError {
    #[error("too many subnets: {0}, the limit is {MAX_SUBNETS}")]
    TooMany(usize),
    #[error("every ip-range or gateway must have a corresponding subnet")]
    Missing,
    #[error("subnet {0} is not valid")]
    Invalid(String),
    #[error("multiple overlapping subnet configuration is not supported")]
    Overlapping,
    #[error("{0} has host bits set, did you mean {trunc}", trunc = .0.trunc())]
    HostBitsSet(IpNet),
    #[error("{field} {value} is not valid or not in {subnet}")]
    NotInSubnet { field: &'static str, value: String, subnet: IpNet },

    #[error("subnet {0} is too small, /{MAX_PREFIX_LEN} is the smallest")]
    Ipv4TooSmall(Ipv4Net),
    #[error("gateway {gateway}: a network has a single gateway, which must be in subnet {first}")]
    SecondGateway { gateway: String, first: Ipv4Net },
    #[error("subnet {0} is too large, /{MIN_INGRESS_PREFIX_LEN} is the largest")]
    IngressSubnetTooLarge(Ipv4Net),
    #[error("subnets contain more than {MAX_INGRESS_ADDRESSES} addresses in total")]
    TooManyIngressAddresses,

    #[error("subnet {0} requires IPv6: create the network with --ipv6")]
    Ipv6Disabled(Ipv6Net),
    #[error(
        "subnet {0} is too small, /{MAX_IPV6_PREFIX_LEN} is the smallest: IPv6 addresses embed \
         the IPv4 address"
    )]
    Ipv6TooSmall(Ipv6Net),
    #[error("ip-range {0} is not supported: IPv6 addresses are derived from IPv4 addresses")]
    Ipv6Range(String),
    #[error("only one IPv6 subnet is supported, got {0}")]
    SeveralIpv6Subnets(usize),

    #[error("subnet {0} can only be expanded: its addresses are in use")]
    Shrunk(Ipv4Net),
    #[error("gateway {gateway} must be in the first subnet, got {first}")]
    GatewayNotInFirstSubnet { gateway: Ipv4Addr, first: Ipv4Net },
    #[error("gateway {requested} cannot replace {current}")]
    GatewayChanged { requested: IpAddr, current: String },
    #[error("the IPv6 subnet cannot be changed")]
    Ipv6SubnetChanged,
}

impl SubnetError {
    fn for_network(self, name: &str) -> ApiError {
        ApiError::Invalid(format!("network {name}: {self}"))
    }
}

/// Validates the subnets in `spec`. Errors include the invalid value.
pub fn check(name: &str, spec: &NetworkSpec) -> Result<(), ApiError> {
    check_subnets(spec).map_err(|error| error.for_network(name))
}

fn check_subnets(spec: &NetworkSpec) -> Result<(), SubnetError> {
    if spec.ipam.len() > MAX_SUBNETS {
        return Err(SubnetError::TooMany(spec.ipam.len()));
    }

    let mut ipv4_subnets: Vec<Ipv4Net> = Vec::new();
    let mut ipv6_count = 0;
    for config in &spec.ipam {
        if config.subnet.is_empty() {
            return Err(SubnetError::Missing);
        }

        match config.subnet.parse::<IpNet>() {
            Ok(IpNet::V4(subnet)) => {
                check_ipv4(config, subnet, ipv4_subnets.first())?;
                if ipv4_subnets.iter().any(|other| subnets_overlap(other, &subnet)) {
                    return Err(SubnetError::Overlapping);
                }
                ipv4_subnets.push(subnet);
            }
            Ok(IpNet::V6(subnet)) if spec.ipv6 => {
                check_ipv6(config, subnet)?;
                ipv6_count += 1;
            }
            Ok(IpNet::V6(subnet)) => return Err(SubnetError::Ipv6Disabled(subnet)),
            Err(_) => return Err(SubnetError::Invalid(config.subnet.clone())),
        }
    }

    if spec.ingress {
        check_ingress_size(&ipv4_subnets)?;
    }
    if ipv6_count > 1 {
        return Err(SubnetError::SeveralIpv6Subnets(ipv6_count));
    }
    Ok(())
}

fn check_ingress_size(subnets: &[Ipv4Net]) -> Result<(), SubnetError> {
    if let Some(subnet) = subnets.iter().find(|net| net.prefix_len() < MIN_INGRESS_PREFIX_LEN) {
        return Err(SubnetError::IngressSubnetTooLarge(*subnet));
    }

    // A single /16 subnet is allowed although it has 65,536 addresses, so the total is limited only
    // if there are several subnets.
    let address_count: u64 = subnets.iter().map(|net| 1_u64 << (32 - net.prefix_len())).sum();
    if subnets.len() > 1 && address_count > MAX_INGRESS_ADDRESSES {
        return Err(SubnetError::TooManyIngressAddresses);
    }
    Ok(())
}

/// Validates one IPv4 subnet. `first_subnet` is the subnet that the spec lists first, which is the
/// only one that may have a gateway. It is `None` when that subnet itself is validated.
fn check_ipv4(
    config: &IpamConfig,
    subnet: Ipv4Net,
    first_subnet: Option<&Ipv4Net>,
) -> Result<(), SubnetError> {
    if subnet.prefix_len() > MAX_PREFIX_LEN {
        return Err(SubnetError::Ipv4TooSmall(subnet));
    }
    if subnet.addr() != subnet.network() {
        return Err(SubnetError::HostBitsSet(subnet.into()));
    }

    check_address("gateway", &config.gateway, subnet.into())?;
    if let Some(&first_subnet) = first_subnet
        && !config.gateway.is_empty()
    {
        return Err(SubnetError::SecondGateway {
            gateway: config.gateway.clone(),
            first: first_subnet,
        });
    }

    let range = &config.ip_range;
    if !range.is_empty() && !range.parse::<Ipv4Net>().is_ok_and(|range| subnet.contains(&range)) {
        return Err(SubnetError::NotInSubnet {
            field: "ip-range",
            value: range.clone(),
            subnet: subnet.into(),
        });
    }

    for address in config.reserved.values() {
        check_address("aux-address", address, subnet.into())?;
    }
    Ok(())
}

fn check_ipv6(config: &IpamConfig, subnet: Ipv6Net) -> Result<(), SubnetError> {
    if subnet.prefix_len() > MAX_IPV6_PREFIX_LEN {
        return Err(SubnetError::Ipv6TooSmall(subnet));
    }
    if subnet.addr() != subnet.network() {
        return Err(SubnetError::HostBitsSet(subnet.into()));
    }
    if !config.ip_range.is_empty() {
        return Err(SubnetError::Ipv6Range(config.ip_range.clone()));
    }

    check_address("gateway", &config.gateway, subnet.into())?;
    for address in config.reserved.values() {
        check_address("aux-address", address, subnet.into())?;
    }
    Ok(())
}

/// Checks that `value` is empty or an address in `subnet`.
fn check_address(field: &'static str, value: &str, subnet: IpNet) -> Result<(), SubnetError> {
    if value.is_empty() || value.parse::<IpAddr>().is_ok_and(|address| subnet.contains(&address)) {
        return Ok(());
    }
    Err(SubnetError::NotInSubnet { field, value: value.to_owned(), subnet })
}

/// Rejects an update that would exclude any of the network's current addresses.
pub fn check_not_shrinking(network: &Network, new_spec: &NetworkSpec) -> Result<(), ApiError> {
    check_expansion(network, new_spec).map_err(|error| error.for_network(network.name()))
}

/// Checks that the subnets of `new_spec` contain the allocated ones, and that the gateways and the
/// IPv6 subnet stay the same.
fn check_expansion(network: &Network, new_spec: &NetworkSpec) -> Result<(), SubnetError> {
    let updated = Network { spec: Some(new_spec.clone()), ..Network::default() };
    let requested = updated.configured_subnets();

    // If neither spec names an IPv4 subnet, the network keeps those that the allocator assigned.
    if requested.is_empty() && network.configured_subnets().is_empty() {
        return Ok(());
    }

    for current in network.subnets() {
        if !requested.iter().any(|subnet| subnet.contains(&current)) {
            return Err(SubnetError::Shrunk(current));
        }
    }

    if let Ok(gateway) = network.gateway.parse::<Ipv4Addr>()
        && let Some(&first) = requested.first()
        && !first.contains(&gateway)
    {
        return Err(SubnetError::GatewayNotInFirstSubnet { gateway, first });
    }

    for config in &new_spec.ipam {
        let Ok(gateway) = config.gateway.parse::<IpAddr>() else { continue };
        let is_current =
            network.gateway.parse() == Ok(gateway) || network.gateway6.parse() == Ok(gateway);
        if !is_current {
            return Err(SubnetError::GatewayChanged {
                requested: gateway,
                current: network.gateway.clone(),
            });
        }
    }

    let ipv6_subnet = new_spec.ipam.iter().find_map(|config| config.subnet.parse::<Ipv6Net>().ok());
    if ipv6_subnet.is_some() && ipv6_subnet != network.ipv6_subnet() {
        return Err(SubnetError::Ipv6SubnetChanged);
    }
    Ok(())
}

/// Returns the first of `candidates` that overlaps with `network`, followed by the overlapping
/// subnet of `network` and that of the candidate.
pub fn find_overlap<'a>(
    network: &Network,
    candidates: impl Iterator<Item = &'a Network>,
) -> Option<(&'a Network, IpNet, IpNet)> {
    let subnets = network.claimed_subnets();
    let ipv6_subnet = network.ipv6_subnet();

    for other in candidates.filter(|other| other.id != network.id) {
        let other_subnets = other.claimed_subnets();
        for ours in &subnets {
            if let Some(theirs) = other_subnets.iter().find(|theirs| subnets_overlap(ours, theirs))
            {
                return Some((other, IpNet::V4(*ours), IpNet::V4(*theirs)));
            }
        }

        if let (Some(ours), Some(theirs)) = (ipv6_subnet, other.ipv6_subnet())
            && (ours.contains(&theirs) || theirs.contains(&ours))
        {
            return Some((other, IpNet::V6(ours), IpNet::V6(theirs)));
        }
    }
    None
}

/// Rejects overlaps with the ingress network, to which any service may later attach.
pub fn check_ingress_overlap(view: &View, network: &Network) -> Result<(), ApiError> {
    // Only pairs that include the ingress network are compared.
    let candidates =
        view.all::<Network>().filter(|other| other.is_ingress() || network.is_ingress());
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
    for service in view.services_using_network(network.id()) {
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

    for task in in_use::connected_tasks(view, network.id()) {
        let networks = task.networks.iter().filter_map(|a| view.get::<Network>(a.network_id()));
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

    for (node, attachment) in in_use::attached_containers(view, network.id()) {
        let attachments = node
            .container_attachments
            .iter()
            .filter(|other| other.container_id == attachment.container_id);
        let networks = attachments.filter_map(|other| view.get::<Network>(other.network_id()));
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
    targets
        .filter(|id| !name::is_predefined_network(id))
        .filter_map(|id| view.get::<Network>(Id::new(id)))
}

/// Returns warnings about overlapping networks and host routes.
pub fn warnings(view: &View, network: &Network) -> Vec<String> {
    let mut warnings = Vec::new();
    for other in view.all::<Network>() {
        if let Some((_, subnet, other_subnet)) = find_overlap(network, std::iter::once(other)) {
            warnings.push(format!(
                "subnet {subnet} overlaps with subnet {other_subnet} of network {}: a service \
                 cannot attach to both",
                other.name()
            ));
        }
    }

    warnings.extend(host_route_warnings(view, network));
    warnings
}

/// Returns warnings for host routes that overlap with the network. LAN networks intentionally share
/// the hosts' subnet.
fn host_route_warnings(view: &View, network: &Network) -> Vec<String> {
    if network.driver().is_lan() {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    for subnet in network.configured_subnets() {
        let mut overlaps = view.all::<Node>().filter_map(|node| {
            let route = host_routes(node).find(|route| subnets_overlap(route, &subnet))?;
            Some((node, route))
        });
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
