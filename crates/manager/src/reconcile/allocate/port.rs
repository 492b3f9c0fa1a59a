//! Published ports of the routing mesh: one number per protocol in the whole cluster.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::port::{is_allocated_for, meet};
use swarm_api::{PortConfig, Protocol, Service};

use crate::reconcile::pass::Pass;

/// From where ports are chosen for those who name none.
const DYNAMIC: std::ops::RangeInclusive<u32> = 30000..=32767;

/// The service's ports with numbers for all ingress ones: chosen numbers are kept as long as the port stays the same.
/// If none is free, or another service has what was asked for, why. `control` refuses the latter, so it comes up only
/// where ports changed hands behind it.
pub(crate) fn allocate_ports(
    pass: &Pass<'_>,
    service: &Service,
    asked: &[PortConfig],
) -> Result<Vec<PortConfig>, String> {
    let had = service.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
    let mut ports = asked.to_vec();
    if !ports.iter().any(|p| p.is_ingress()) {
        return Ok(ports);
    }
    let fixed = ports.iter().filter(|p| p.is_ingress() && p.published != 0);
    let fixed: BTreeMap<_, Vec<&PortConfig>> = fixed.fold(BTreeMap::new(), |mut fixed, port| {
        fixed.entry(key(port)).or_default().push(port);
        fixed
    });
    for owner in others(pass, service) {
        if let Some(port) = conflict(owner, &fixed) {
            return Err(taken(port, owner));
        }
    }
    let mut used = used_by_others(pass, service);
    used.extend(ports.iter().filter(|p| p.published != 0).map(key));
    let chosen = |p: &&mut PortConfig| p.is_ingress() && p.published == 0;
    for port in ports.iter_mut().filter(chosen) {
        let kept = had.iter().find(|h| is_allocated_for(h, port) && !used.contains(&key(h)));
        let number = kept.map(|h| h.published).or_else(|| free(pass, port.protocol(), &used));
        port.published = number.ok_or_else(|| {
            format!(
                "no port is free from {} to {}: publish with a number of your own",
                DYNAMIC.start(),
                DYNAMIC.end()
            )
        })?;
        used.insert(key(port));
    }
    Ok(ports)
}

/// The first number that no service has, and no program on a node: its clients would be led to the service.
fn free(pass: &Pass<'_>, protocol: Protocol, used: &BTreeSet<(i32, u32)>) -> Option<u32> {
    let of_programs: BTreeSet<&u32> =
        pass.all_nodes().flat_map(|node| node.program_ports(protocol)).collect();
    DYNAMIC.clone().find(|n| !used.contains(&(protocol.into(), *n)) && !of_programs.contains(n))
}

fn taken(port: &PortConfig, owner: &Service) -> String {
    let (number, name) = (port.published, owner.spec_name());
    format!("port {number} is published by service {name} already: publish another one")
}

fn key(port: &PortConfig) -> (i32, u32) {
    (port.protocol, port.published)
}

fn others<'a>(pass: &'a Pass<'_>, service: &Service) -> impl Iterator<Item = &'a Service> {
    pass.all_services().filter(|other| other.id != service.id)
}

/// One of the wanted ports that this service was given and still asks for: two may change theirs with each other. They are found
/// by their keys.
fn conflict<'p>(
    service: &Service,
    wanted: &BTreeMap<(i32, u32), Vec<&'p PortConfig>>,
) -> Option<&'p PortConfig> {
    let keeps = |held: &PortConfig| {
        service
            .ports()
            .iter()
            .any(|a| meet(a, held) || (a.published == 0 && is_allocated_for(held, a)))
    };
    let held = service.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
    let held = held.iter().filter(|held| held.is_ingress());
    held.flat_map(|held| wanted.get(&key(held)).into_iter().flatten().map(move |port| (held, port)))
        .find(|(held, port)| meet(held, port) && keeps(held))
        .map(|(_, port)| *port)
}

/// Both what others have and what they ask for: a number that a spec names belongs to its service before it is allocated.
fn used_by_others(pass: &Pass<'_>, service: &Service) -> BTreeSet<(i32, u32)> {
    others(pass, service)
        .flat_map(|other| {
            other.ports().iter().chain(other.endpoint.iter().flat_map(|endpoint| &endpoint.ports))
        })
        .filter(|p| p.is_ingress() && p.published != 0)
        .map(key)
        .collect()
}
