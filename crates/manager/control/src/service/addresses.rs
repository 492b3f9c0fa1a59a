//! Checks a service's static addresses against their networks and against the other users of those
//! networks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::network::subnet;
use swarm_api::object::Stored;
use swarm_api::{Network, NetworkAttachmentConfig, Node, Service};
use swarm_orchestrator::holds_address;
use swarm_raft_store::View;

/// Why a network cannot assign an address. The message completes a sentence about the address.
#[derive(Debug, thiserror::Error)]
enum AddressError {
    #[error("is not supported, because each node has its own subnet")]
    PerNodeSubnets,
    #[error("is the address of the gateway")]
    Gateway,
    #[error("is reserved as the auxiliary address {0}")]
    Auxiliary(String),
    #[error("requires a subnet: set ipam.config or --subnet for the network")]
    NoIpv4Subnet,
    #[error("is not in its subnet {}", join_subnets(.0))]
    OutsideIpv4Subnets(Vec<Ipv4Net>),
    #[error("is not a host address of subnet {0}")]
    NotIpv4Host(Ipv4Net),
    #[error("requires an IPv6 subnet: enable IPv6 and set a subnet for the network")]
    NoIpv6Subnet,
    #[error("is not a host address of its subnet {0}")]
    NotIpv6Host(Ipv6Net),
    #[error("is reserved for the endpoint with the IPv4 address {0}")]
    DerivedFromIpv4(Ipv4Addr),
}

fn join_subnets(subnets: &[Ipv4Net]) -> String {
    subnets.iter().map(Ipv4Net::to_string).collect::<Vec<_>>().join(" or ")
}

/// Rejects the static addresses that the service has gained since `before` and cannot have. Must be
/// called after all writes of a transaction, so that services can swap addresses.
pub fn check(before: &View, view: &View, id: &Id<Service>) -> Result<(), ApiError> {
    let Some(service) = view.get::<Service>(id) else { return Ok(()) };
    let stored = before.get::<Service>(id);

    for config in service.networks().iter().filter(|config| config.has_static_address()) {
        let Some(network) = view.get::<Network>(config.network_id()) else { continue };
        for address in config.static_addresses() {
            let subject = format!(
                "service {}: static address {address} in network {}",
                service.name(),
                network.name()
            );
            check_subnet(network, config, address)
                .map_err(|error| ApiError::Invalid(format!("{subject} {error}")))?;

            // An unchanged address is not checked for conflicts, so it cannot block an update.
            let was_reserved = stored.is_some_and(|stored| reserves(stored, network, address));
            if !was_reserved && let Some(holder) = describe_holder(view, service, network, address)
            {
                return Err(ApiError::Conflict(format!("{subject} is already in use by {holder}")));
            }
        }
    }
    Ok(())
}

/// Checks that the network can assign the address to a task.
fn check_subnet(
    network: &Network,
    config: &NetworkAttachmentConfig,
    address: IpAddr,
) -> Result<(), AddressError> {
    if network.is_configured_per_node() {
        return Err(AddressError::PerNodeSubnets);
    }

    let gateway = match address {
        IpAddr::V4(address) => IpAddr::V4(check_ipv4_and_find_gateway(network, address)?),
        IpAddr::V6(address) => IpAddr::V6(check_ipv6_and_find_gateway(network, config, address)?),
    };
    if address == gateway {
        return Err(AddressError::Gateway);
    }

    let ipam = network.spec.iter().flat_map(|spec| &spec.ipam);
    let mut auxiliary = ipam.flat_map(|config| &config.reserved);
    match auxiliary.find(|(_, other)| other.parse() == Ok(address)) {
        Some((name, _)) => Err(AddressError::Auxiliary(name.clone())),
        None => Ok(()),
    }
}

/// Checks that the address is a host address in one of the subnets, and returns the IPv4 gateway.
fn check_ipv4_and_find_gateway(
    network: &Network,
    address: Ipv4Addr,
) -> Result<Ipv4Addr, AddressError> {
    let configured = network.configured_subnets();
    let subnets = if configured.is_empty() { network.subnets() } else { configured };
    let Some(first_subnet) = subnets.first() else {
        return Err(AddressError::NoIpv4Subnet);
    };

    let Some(subnet) = subnets.iter().find(|subnet| subnet.contains(&address)) else {
        return Err(AddressError::OutsideIpv4Subnets(subnets));
    };
    if address == subnet.network() || address == subnet.broadcast() {
        return Err(AddressError::NotIpv4Host(*subnet));
    }

    // Without an allocated or configured gateway, the first host address becomes the gateway.
    let first_host = Ipv4Addr::from_bits(first_subnet.network().to_bits() | 1);
    Ok(gateways(network).find_map(|gateway| gateway.parse().ok()).unwrap_or(first_host))
}

/// Checks that the address is in the subnet and cannot be derived for another endpoint, and returns
/// the IPv6 gateway.
fn check_ipv6_and_find_gateway(
    network: &Network,
    config: &NetworkAttachmentConfig,
    address: Ipv6Addr,
) -> Result<Ipv6Addr, AddressError> {
    let mut ipam = network.spec.iter().flat_map(|spec| &spec.ipam);
    let configured = ipam.find_map(|config| config.subnet.parse::<Ipv6Net>().ok());
    let Some(ipv6_subnet) = network.ipv6_subnet().or(configured) else {
        return Err(AddressError::NoIpv6Subnet);
    };

    if !ipv6_subnet.contains(&address) || address == ipv6_subnet.network() {
        return Err(AddressError::NotIpv6Host(ipv6_subnet));
    }

    // An endpoint's IPv6 address embeds its IPv4 address. If the static address embeds one that the
    // network could assign to another endpoint, that endpoint would get the same IPv6 address.
    if let Some(ipv4) = subnet::embedded_ipv4(ipv6_subnet, address)
        && may_allocate(network, ipv4)
        && config.static_ipv4() != Some(ipv4)
    {
        return Err(AddressError::DerivedFromIpv4(ipv4));
    }

    let first_host = Ipv6Addr::from_bits(ipv6_subnet.network().to_bits() | 1);
    Ok(gateways(network).find_map(|gateway| gateway.parse().ok()).unwrap_or(first_host))
}

/// Returns whether `address` is in a subnet of the network, now or after a later allocation.
fn may_allocate(network: &Network, address: Ipv4Addr) -> bool {
    // Subnets that are allocated later come from a private range by default.
    network.claimed_subnets().iter().any(|subnet| subnet.contains(&address))
        || (network.configured_subnets().is_empty() && address.is_private())
}

/// Returns the allocated gateways of both families, followed by the requested ones.
fn gateways(network: &Network) -> impl Iterator<Item = &String> {
    let requested = network.spec.iter().flat_map(|spec| &spec.ipam).map(|config| &config.gateway);
    [&network.gateway, &network.gateway6].into_iter().chain(requested)
}

/// Returns whether the service's spec has `address` as a static address in `network`.
fn reserves(service: &Service, network: &Network, address: IpAddr) -> bool {
    let config = service.task_spec().and_then(|spec| spec.static_attachment(&network.id));
    config.is_some_and(|config| config.static_addresses().any(|other| other == address))
}

/// Describes the object that has the address and is not about to release it. The tasks of `service`
/// itself do not count, because they pass the address on to their replacements.
fn describe_holder(
    view: &View,
    service: &Service,
    network: &Network,
    address: IpAddr,
) -> Option<String> {
    let is_same_address = |network_id: &str, other_address: &str| {
        network_id == network.id && other_address.parse() == Ok(address)
    };

    for other in view.all::<Service>() {
        if !other.networks().iter().any(|config| config.target == network.id) {
            continue;
        }

        // A virtual IP conflicts even if it belongs to `service` itself.
        let mut vips = other.endpoint.iter().flat_map(|endpoint| &endpoint.virtual_ips);
        let is_vip = vips.any(|vip| is_same_address(&vip.network_id, &vip.address));
        if is_vip || (other.id != service.id && keeps_address(view, other, network, address)) {
            return Some(format!("service {}", other.name()));
        }
    }

    for node in view.all::<Node>() {
        if node
            .attachments
            .iter()
            .any(|attachment| is_same_address(&attachment.network_id, &attachment.address))
        {
            return Some(format!("node {}", node.hostname()));
        }

        let mut containers = node.container_attachments.iter();
        if containers.any(|container| is_same_address(&container.network_id, &container.address)) {
            return Some(format!("a container on node {}", node.hostname()));
        }
    }
    None
}

/// Returns whether the service reserves the address, or has it in a task that is not being
/// replaced.
fn keeps_address(view: &View, service: &Service, network: &Network, address: IpAddr) -> bool {
    reserves(service, network, address)
        || view.tasks_by_service(service.id()).any(|task| {
            task.should_run()
                && task.spec_version == service.spec_version
                && holds_address(task, network.id(), address)
        })
}
