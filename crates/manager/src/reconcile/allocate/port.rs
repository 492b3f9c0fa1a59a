//! Published ports of the routing mesh: one number per protocol in the whole cluster.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::port::{conflicts_on_host, is_allocated_for};
use swarm_api::{PortConfig, Protocol, Service};

use crate::reconcile::pass::Pass;

/// From where ports are chosen for those who name none.
const DYNAMIC_PORTS: std::ops::RangeInclusive<u32> = 30000..=32767;

/// The service's ports with numbers for all ingress ones: chosen numbers are kept as long as the port stays the same.
/// If none is free, or another service has what was asked for, why. `control` refuses the latter, so it comes up only
/// where ports changed hands behind it.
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
        fixed.entry(key(port)).or_default().push(port);
        fixed
    });
    for owner in other_services(pass, service) {
        if let Some(port) = conflict(owner, &fixed) {
            return Err(conflict_message(port, owner));
        }
    }
    let mut used = used_ports(pass, service);
    used.extend(ports.iter().filter(|p| p.published != 0).map(key));
    let is_dynamic = |p: &&mut PortConfig| p.is_ingress() && p.published == 0;
    for port in ports.iter_mut().filter(is_dynamic) {
        let existing =
            allocated.iter().find(|h| is_allocated_for(h, port) && !used.contains(&key(h)));
        let number =
            existing.map(|h| h.published).or_else(|| find_free(pass, port.protocol(), &used));
        port.published = number.ok_or_else(|| {
            format!(
                "no port is free from {} to {}: publish with a number of your own",
                DYNAMIC_PORTS.start(),
                DYNAMIC_PORTS.end()
            )
        })?;
        used.insert(key(port));
    }
    Ok(ports)
}

/// The first number that no service has, and no program on a node: its clients would be led to the service.
fn find_free(pass: &Pass<'_>, protocol: Protocol, used: &BTreeSet<(i32, u32)>) -> Option<u32> {
    let host_ports: BTreeSet<&u32> =
        pass.all_nodes().flat_map(|node| node.host_process_ports(protocol)).collect();
    DYNAMIC_PORTS
        .clone()
        .find(|n| !used.contains(&(protocol.into(), *n)) && !host_ports.contains(n))
}

fn conflict_message(port: &PortConfig, owner: &Service) -> String {
    let (number, name) = (port.published, owner.spec_name());
    format!("port {number} is published by service {name} already: publish another one")
}

fn key(port: &PortConfig) -> (i32, u32) {
    (port.protocol, port.published)
}

fn other_services<'a>(pass: &'a Pass<'_>, service: &Service) -> impl Iterator<Item = &'a Service> {
    pass.all_services().filter(|other| other.id != service.id)
}

/// One of the wanted ports that this service was given and still asks for: two may change theirs with each other. They are found
/// by their keys.
fn conflict<'p>(
    service: &Service,
    requested: &BTreeMap<(i32, u32), Vec<&'p PortConfig>>,
) -> Option<&'p PortConfig> {
    let is_retained = |allocated: &PortConfig| {
        service.ports().iter().any(|a| {
            conflicts_on_host(a, allocated) || (a.published == 0 && is_allocated_for(allocated, a))
        })
    };
    let allocated = service.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
    let allocated = allocated.iter().filter(|allocated| allocated.is_ingress());
    allocated
        .flat_map(|allocated| {
            requested.get(&key(allocated)).into_iter().flatten().map(move |port| (allocated, port))
        })
        .find(|(allocated, port)| conflicts_on_host(allocated, port) && is_retained(allocated))
        .map(|(_, port)| *port)
}

/// Both what others have and what they ask for: a number that a spec names belongs to its service before it is allocated.
fn used_ports(pass: &Pass<'_>, service: &Service) -> BTreeSet<(i32, u32)> {
    other_services(pass, service)
        .flat_map(|other| {
            other.ports().iter().chain(other.endpoint.iter().flat_map(|endpoint| &endpoint.ports))
        })
        .filter(|p| p.is_ingress() && p.published != 0)
        .map(key)
        .collect()
}
