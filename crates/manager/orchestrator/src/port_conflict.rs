//! Finds the owners of the ports that a write adds to a service. The control API and automatic
//! rollbacks both use it, because a port can get an owner while an update is in progress.
//!
//! Docker lets services share a port in host mode, and places their tasks on different nodes. That
//! is unsafe for a restricted stack: its operator could leave a task pending on the owner's node,
//! which gets the port and its clients as soon as the owner restarts.
//!
//! Addresses are ignored, although the kernel would let two owners bind different ones. If a server
//! listens on `127.0.0.1:5432`, a task on `[::1]:5432` gets the clients that connect to `localhost`.

use std::collections::HashSet;

use swarm_api::stack::stack_of;
use swarm_api::{Node, PortConfig, Protocol, Service};

/// The ports with a fixed number that a service did not have before a write.
pub struct AddedPorts<'a> {
    service: &'a Service,
    ports: HashSet<(u32, Protocol)>,
}

impl<'a> AddedPorts<'a> {
    /// Returns `None` if there are none. All ports count as added if the service changes its stack.
    pub fn new(before: Option<&Service>, service: &'a Service) -> Option<Self> {
        let before = before.filter(|before| stack_of(before) == stack_of(service));
        let old_ports = before.into_iter().flat_map(Service::reserved_ports);
        let old_bindings: HashSet<_> = old_ports.map(binding).collect();

        let mut ports = HashSet::new();
        for port in service.ports() {
            if port.published != 0 && !old_bindings.contains(&binding(port)) {
                ports.insert((port.published, port.protocol()));
            }
        }
        (!ports.is_empty()).then_some(Self { service, ports })
    }

    /// Describes a conflict with a port of a service in another stack, if either service is
    /// restricted.
    pub fn find_service<'s>(&self, services: impl Iterator<Item = &'s Service>) -> Option<String> {
        for other in services.filter(|other| are_isolated(self.service, other)) {
            for owned in other.reserved_ports() {
                let number = owned.published;
                if self.contains(number, owned.protocol()) {
                    return Some(format!("port {number} is used by service {}", other.spec_name()));
                }
            }
        }
        None
    }

    /// Describes a conflict with a process or a standalone container on one of the nodes, if there
    /// is any.
    pub fn find_process<'n>(&self, nodes: impl Iterator<Item = &'n Node>) -> Option<String> {
        for owner in nodes.flat_map(Node::port_owners) {
            if self.contains(owner.port, owner.protocol()) {
                return Some(format!("port {} is used by {} on a node", owner.port, owner.name));
            }
        }
        None
    }

    fn contains(&self, number: u32, protocol: Protocol) -> bool {
        self.ports.contains(&(number, protocol))
    }
}

/// Returns whether the services may share no port, even on different nodes.
fn are_isolated(a: &Service, b: &Service) -> bool {
    (a.is_restricted() || b.is_restricted()) && stack_of(a) != stack_of(b)
}

/// Returns the fields that determine which traffic a port receives.
fn binding(port: &PortConfig) -> (u32, i32, i32, &str) {
    (port.published, port.protocol, port.mode, &port.host_ip)
}
