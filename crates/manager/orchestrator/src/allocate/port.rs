//! Allocation of routing mesh ports, which are unique per protocol across the cluster.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::port::{conflicts_on_host, is_allocated_for};
use swarm_api::{PortConfig, Protocol, Service};

use crate::pass::Pass;

/// Range for dynamically assigned ports.
const DYNAMIC_PORTS: std::ops::RangeInclusive<u32> = 30000..=32767;

/// Returns the service's ports with a published number for each ingress port. A dynamically assigned number is kept
/// while its port is unchanged.
///
/// Fails if the range is exhausted or another service holds a requested port. The control API rejects such conflicts, so
/// they occur only if the port was reassigned after validation.
pub(crate) fn allocate_ports(
    pass: &Pass<'_>,
    service: &Service,
    requested: &[PortConfig],
) -> Result<Vec<PortConfig>, String> {
    let allocated = service.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
    let mut ports = requested.to_vec();
    if !ports.iter().any(|p| p.is_ingress()) {
        return Ok(ports);
    }
    let fixed = ports.iter().filter(|p| p.is_ingress() && p.published != 0);
    let fixed: BTreeMap<_, Vec<&PortConfig>> = fixed.fold(BTreeMap::new(), |mut fixed, port| {
        fixed.entry(port_key(port)).or_default().push(port);
        fixed
    });
    for owner in other_services(pass, service) {
        if let Some(port) = find_conflict(owner, &fixed) {
            return Err(conflict_message(port, owner));
        }
    }
    let mut used = used_ports(pass, service);
    used.extend(ports.iter().filter(|p| p.published != 0).map(port_key));
    let is_dynamic = |p: &&mut PortConfig| p.is_ingress() && p.published == 0;
    for port in ports.iter_mut().filter(is_dynamic) {
        let existing =
            allocated.iter().find(|h| is_allocated_for(h, port) && !used.contains(&port_key(h)));
        let number =
            existing.map(|h| h.published).or_else(|| find_free_port(pass, port.protocol(), &used));
        port.published = number.ok_or_else(|| {
            format!(
                "no free port in the range {} to {}: specify a published port",
                DYNAMIC_PORTS.start(),
                DYNAMIC_PORTS.end()
            )
        })?;
        used.insert(port_key(port));
    }
    Ok(ports)
}

/// Returns the first dynamic port that is used neither by a service nor by a host process on any node. Publishing a host
/// process's port would intercept its traffic.
fn find_free_port(pass: &Pass<'_>, protocol: Protocol, used: &BTreeSet<(i32, u32)>) -> Option<u32> {
    let host_ports: BTreeSet<&u32> =
        pass.all_nodes().flat_map(|node| node.host_process_ports(protocol)).collect();
    DYNAMIC_PORTS
        .clone()
        .find(|n| !used.contains(&(protocol.into(), *n)) && !host_ports.contains(n))
}

fn conflict_message(port: &PortConfig, owner: &Service) -> String {
    let (number, name) = (port.published, owner.spec_name());
    format!("port {number} is already published by service {name}: use a different port")
}

/// Returns the protocol and the published port number.
fn port_key(port: &PortConfig) -> (i32, u32) {
    (port.protocol, port.published)
}

fn other_services<'a>(pass: &'a Pass<'_>, service: &Service) -> impl Iterator<Item = &'a Service> {
    pass.all_services().filter(|other| other.id != service.id)
}

/// Returns a port in `requested` that `service` holds and still requests. Ports that it no longer requests do not
/// conflict, so two services can swap ports.
fn find_conflict<'p>(
    service: &Service,
    requested: &BTreeMap<(i32, u32), Vec<&'p PortConfig>>,
) -> Option<&'p PortConfig> {
    let is_still_requested = |allocated: &PortConfig| {
        service.ports().iter().any(|a| {
            conflicts_on_host(a, allocated) || (a.published == 0 && is_allocated_for(allocated, a))
        })
    };
    let allocated = service.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
    let allocated = allocated.iter().filter(|allocated| allocated.is_ingress());
    allocated
        .flat_map(|allocated| {
            requested
                .get(&port_key(allocated))
                .into_iter()
                .flatten()
                .map(move |port| (allocated, port))
        })
        .find(|(allocated, port)| {
            conflicts_on_host(allocated, port) && is_still_requested(allocated)
        })
        .map(|(_, port)| *port)
}

/// Returns the ports allocated to or requested by other services. A port in a spec is reserved even before it is allocated.
fn used_ports(pass: &Pass<'_>, service: &Service) -> BTreeSet<(i32, u32)> {
    other_services(pass, service)
        .flat_map(|other| {
            other.ports().iter().chain(other.endpoint.iter().flat_map(|endpoint| &endpoint.ports))
        })
        .filter(|p| p.is_ingress() && p.published != 0)
        .map(port_key)
        .collect()
}
