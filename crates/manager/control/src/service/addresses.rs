//! Checks a service's static addresses against their networks and against the other users of those networks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::Ipv6Net;
use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{Network, NetworkAttachmentConfig, Node, Service, Task, subnet};
use swarm_orchestrator::holds_address;
use swarm_raft_store::View;

/// Rejects the static addresses that the service has gained since `before` and cannot have. Must be called after all
/// writes of a transaction, so that services can swap addresses.
pub fn check(before: &View, view: &View, id: &str) -> Result<(), ApiError> {
    let Some(service) = view.get::<Service>(id) else { return Ok(()) };
    for config in service.networks().iter().filter(|config| config.has_static_address()) {
        let Some(network) = view.get::<Network>(&config.target) else { continue };
        let stored = before.get::<Service>(id);
        for address in config.static_addresses() {
            let describe = |problem: String| {
                let (service, network) = (service.name(), network.name());
                format!(
                    "service {service}: static address {address} in network {network} {problem}"
                )
            };
            check_subnet(network, config, address).map_err(|p| ApiError::Invalid(describe(p)))?;
            if stored.is_some_and(|stored| reserves(stored, network, address)) {
                continue;
            }
            if let Some(user) = find_user(view, service, network, address) {
                return Err(ApiError::Conflict(describe(format!("is already in use by {user}"))));
            }
        }
    }
    Ok(())
}

/// Checks that the network can assign the address to a task. The error completes a sentence about the address.
fn check_subnet(
    network: &Network,
    config: &NetworkAttachmentConfig,
    address: IpAddr,
) -> Result<(), String> {
    if network.is_configured_per_node() {
        return Err("is not supported, because each node has its own subnet".into());
    }
    let gateway = match address {
        IpAddr::V4(address) => IpAddr::V4(check_ipv4(network, address)?),
        IpAddr::V6(address) => IpAddr::V6(check_ipv6(network, config, address)?),
    };
    if address == gateway {
        return Err("is the address of the gateway".into());
    }
    let mut excluded = network.spec.iter().flat_map(|spec| &spec.ipam).flat_map(|c| &c.reserved);
    match excluded.find(|(_, other)| other.parse() == Ok(address)) {
        Some((owner, _)) => Err(format!("is reserved as the auxiliary address {owner}")),
        None => Ok(()),
    }
}

/// Returns the gateway if the address is a host address in one of the subnets.
fn check_ipv4(network: &Network, address: Ipv4Addr) -> Result<Ipv4Addr, String> {
    let configured = network.configured_subnets();
    let subnets = if configured.is_empty() { network.subnets() } else { configured };
    let Some(first) = subnets.first() else {
        return Err("requires a subnet: set ipam.config or --subnet for the network".into());
    };
    let Some(subnet) = subnets.iter().find(|subnet| subnet.contains(&address)) else {
        let subnets: Vec<String> = subnets.iter().map(ToString::to_string).collect();
        return Err(format!("is not in its subnet {}", subnets.join(" or ")));
    };
    if address == subnet.network() || address == subnet.broadcast() {
        return Err(format!("is not a host address of subnet {subnet}"));
    }
    let lowest = Ipv4Addr::from_bits(first.network().to_bits() | 1);
    Ok(gateways(network).find_map(|gateway| gateway.parse().ok()).unwrap_or(lowest))
}

/// Returns the gateway if the address is in the subnet and cannot be derived for another endpoint.
fn check_ipv6(
    network: &Network,
    config: &NetworkAttachmentConfig,
    address: Ipv6Addr,
) -> Result<Ipv6Addr, String> {
    let mut ipam = network.spec.iter().flat_map(|spec| &spec.ipam);
    let configured = ipam.find_map(|config| config.subnet.parse::<Ipv6Net>().ok());
    let Some(net) = network.ipv6_subnet().or(configured) else {
        return Err("requires an IPv6 subnet: enable IPv6 and set a subnet for the network".into());
    };
    if !net.contains(&address) || address == net.network() {
        return Err(format!("is not a host address of its subnet {net}"));
    }
    // Subnets that are allocated later come from a private range by default.
    let is_allocatable = |ipv4: &Ipv4Addr| {
        network.claimed_subnets().iter().any(|subnet| subnet.contains(ipv4))
            || (network.configured_subnets().is_empty() && ipv4.is_private())
    };
    let embedded = subnet::embedded_ipv4(net, address).filter(is_allocatable);
    if let Some(ipv4) = embedded.filter(|ipv4| config.static_ipv4() != Some(*ipv4)) {
        return Err(format!("is reserved for the endpoint with the IPv4 address {ipv4}"));
    }
    let lowest = Ipv6Addr::from_bits(net.network().to_bits() | 1);
    Ok(gateways(network).find_map(|gateway| gateway.parse().ok()).unwrap_or(lowest))
}

/// Returns the allocated gateways of both families, followed by the requested ones.
fn gateways(network: &Network) -> impl Iterator<Item = &String> {
    let requested = network.spec.iter().flat_map(|spec| &spec.ipam).map(|config| &config.gateway);
    [&network.gateway, &network.gateway6].into_iter().chain(requested)
}

fn reserves(service: &Service, network: &Network, address: IpAddr) -> bool {
    let config = service.task_spec().and_then(|spec| spec.static_attachment(&network.id));
    config.is_some_and(|config| config.static_addresses().any(|other| other == address))
}

/// Describes the object that has the address and is not about to release it. The tasks of `service` pass it on.
fn find_user(view: &View, service: &Service, network: &Network, address: IpAddr) -> Option<String> {
    let is_match = |id: &str, other: &str| id == network.id && other.parse() == Ok(address);
    let is_kept = |other: &Service, task: &Task| {
        task.should_run()
            && task.spec_version == other.spec_version
            && holds_address(task, &network.id, address)
    };
    let is_attached = |other: &&Service| other.networks().iter().any(|c| c.target == network.id);
    let mut others = view.all::<Service>().filter(is_attached);
    let by_service = others.find(|other| {
        let mut vips = other.endpoint.iter().flat_map(|endpoint| &endpoint.virtual_ips);
        let is_held = || {
            reserves(other, network, address)
                || view.tasks_by_service(&other.id).any(|task| is_kept(other, task))
        };
        vips.any(|vip| is_match(&vip.network_id, &vip.address))
            || (other.id != service.id && is_held())
    });
    by_service.map(|other| format!("service {}", other.name())).or_else(|| {
        view.all::<Node>().find_map(|node| {
            if node.attachments.iter().any(|a| is_match(&a.network_id, &a.address)) {
                return Some(format!("node {}", node.hostname()));
            }
            let mut containers = node.container_attachments.iter();
            let has_container = containers.any(|c| is_match(&c.network_id, &c.address));
            has_container.then(|| format!("a container on node {}", node.hostname()))
        })
    })
}
