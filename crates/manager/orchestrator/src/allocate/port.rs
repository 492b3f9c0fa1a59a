//! Allocation of routing mesh ports, which are unique per protocol across the cluster.
//!
//! A service *requests* the ports in its spec, where the number 0 asks for a dynamic one. It
//! *holds* the ports that have been allocated in its endpoint.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::network::port::{conflicts_on_host, is_allocated_for};
use swarm_api::{PortConfig, Protocol, Service};

use super::AllocationError;
use crate::pass::Pass;

/// Range for dynamically assigned ports.
pub const DYNAMIC_PORTS: std::ops::RangeInclusive<u32> = 30000..=32767;

/// Protocol and published port number.
type PortKey = (i32, u32);

/// Returns the service's ports with a published number for each ingress port. A dynamically
/// assigned number is kept while its port is unchanged.
///
/// Fails if the range is exhausted or another service holds a requested port. The control API
/// rejects such conflicts, so they occur only if the port was reassigned after validation.
pub(crate) fn allocate_ports(
    pass: &Pass<'_>,
    service: &Service,
    requested: &[PortConfig],
) -> Result<Vec<PortConfig>, AllocationError> {
    let mut ports = requested.to_vec();
    if !ports.iter().any(|p| p.is_ingress()) {
        return Ok(ports);
    }

    // Ports that are requested by number must not be held by another service.
    let mut fixed: BTreeMap<PortKey, Vec<&PortConfig>> = BTreeMap::new();
    for port in ports.iter().filter(|port| port.is_ingress() && port.published != 0) {
        fixed.entry(port_key(port)).or_default().push(port);
    }
    for owner in other_services(pass, service) {
        if let Some(port) = find_conflict(owner, &fixed) {
            return Err(AllocationError::PortInUse {
                port: port.published,
                service: owner.spec_name().to_owned(),
            });
        }
    }

    // Dynamic ports get their previous number if it is still free, and otherwise a new one.
    let mut own: BTreeSet<PortKey> = ports.iter().map(port_key).collect();
    let mut used = used_ports(pass, service);
    used.extend(&own);

    for port in ports.iter_mut().filter(|port| port.is_ingress() && port.published == 0) {
        // A mere request of another service, or its use of another address, must not take it away.
        let is_free = |held: &PortConfig| {
            let key = port_key(held);
            !used.contains(&key) || !(own.contains(&key) || is_held_by_other(pass, service, held))
        };
        let previous = allocated_ports(service)
            .iter()
            .find(|held| is_allocated_for(held, port) && is_free(held));

        port.published = match previous {
            Some(previous) => previous.published,
            None => {
                find_free_port(pass, port.protocol(), &used).ok_or(AllocationError::NoFreePort)?
            }
        };
        own.insert(port_key(port));
        used.insert(port_key(port));
    }

    Ok(ports)
}

/// Returns the first dynamic port that is used neither by a service nor by another owner on any
/// node, where the service would not receive traffic.
fn find_free_port(pass: &Pass<'_>, protocol: Protocol, used: &BTreeSet<PortKey>) -> Option<u32> {
    let owners = pass.all_nodes().flat_map(|node| node.port_owners());
    let host_ports: BTreeSet<u32> =
        owners.filter(|owner| owner.protocol() == protocol).map(|owner| owner.port).collect();
    DYNAMIC_PORTS
        .clone()
        .find(|n| !used.contains(&(protocol.into(), *n)) && !host_ports.contains(n))
}

fn is_held_by_other(pass: &Pass<'_>, service: &Service, port: &PortConfig) -> bool {
    other_services(pass, service)
        .flat_map(allocated_ports)
        .any(|held| conflicts_on_host(held, port))
}

fn allocated_ports(service: &Service) -> &[PortConfig] {
    service.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports)
}

fn port_key(port: &PortConfig) -> PortKey {
    (port.protocol, port.published)
}

fn other_services<'a>(pass: &'a Pass<'_>, service: &Service) -> impl Iterator<Item = &'a Service> {
    pass.all_services().filter(|other| other.id != service.id)
}

/// Returns a port in `requested` that `service` holds and still requests. Ports that it no longer
/// requests do not conflict, so two services can swap ports.
fn find_conflict<'p>(
    service: &Service,
    requested: &BTreeMap<PortKey, Vec<&'p PortConfig>>,
) -> Option<&'p PortConfig> {
    for held in allocated_ports(service).iter().filter(|held| held.is_ingress()) {
        let Some(candidates) = requested.get(&port_key(held)) else { continue };
        if let Some(port) = candidates.iter().find(|port| conflicts_on_host(held, port))
            && still_requests(service, held)
        {
            return Some(port);
        }
    }
    None
}

/// Returns whether the service's spec asks for the port that it holds, by number or dynamically.
fn still_requests(service: &Service, held: &PortConfig) -> bool {
    service.ports().iter().any(|port| {
        conflicts_on_host(port, held) || (port.published == 0 && is_allocated_for(held, port))
    })
}

/// Returns the ports allocated to or requested by other services, in any mode. A port in a spec is
/// reserved even before it is allocated.
fn used_ports(pass: &Pass<'_>, service: &Service) -> BTreeSet<PortKey> {
    other_services(pass, service)
        .flat_map(|other| other.ports().iter().chain(allocated_ports(other)))
        .filter(|port| port.published != 0)
        .map(port_key)
        .collect()
}
