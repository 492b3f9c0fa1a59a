//! Accessors for what nodes observe about the applications in their tasks.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::{ListeningSockets, PortConfig, Protocol, Service, Task, TaskObservations, route};

/// Maximum number of sockets, mounts or names in the observations of a task.
const MAX_ITEMS: usize = 32;
/// Maximum length of a socket address, a path or a name, in bytes.
const MAX_ITEM_LEN: usize = 200;
/// Maximum number of sockets in a message.
const MAX_DISPLAYED: usize = 5;

impl TaskObservations {
    /// Bounds the size. A container can open any number of sockets, and nodes are not trusted.
    pub fn truncate(&mut self) {
        for items in [&mut self.full_mounts, &mut self.unknown_names] {
            items.retain(|item| item.len() <= MAX_ITEM_LEN);
            items.truncate(MAX_ITEMS);
        }

        if let Some(sockets) = &mut self.listening {
            sockets.addresses.retain(|address| address.len() <= MAX_ITEM_LEN);
            sockets.truncated |= sockets.addresses.len() > MAX_ITEMS;
            sockets.addresses.truncate(MAX_ITEMS);
        }
    }
}

impl ListeningSockets {
    /// Returns whether other containers can connect to `port`.
    pub fn accepts(&self, port: u32) -> bool {
        self.on_port(port).any(|address| !address.ip().to_canonical().is_loopback())
    }

    /// Returns whether `port` is known to reject the connections of other containers.
    pub fn rejects(&self, port: u32) -> bool {
        !self.truncated && !self.accepts(port)
    }

    /// Returns whether the task listens on `port`, but only on a loopback address.
    pub fn is_loopback_only(&self, port: u32) -> bool {
        self.on_port(port).next().is_some() && !self.accepts(port)
    }

    /// Describes the sockets as the object of "listens on".
    pub fn describe(&self) -> String {
        if self.addresses.is_empty() {
            return "no TCP port".to_owned();
        }

        let count = self.addresses.len().min(MAX_DISPLAYED);
        let suffix = if count < self.addresses.len() { " and others" } else { "" };
        format!("{}{suffix}", self.addresses[..count].join(", "))
    }

    fn on_port(&self, port: u32) -> impl Iterator<Item = SocketAddr> {
        let addresses = self.addresses.iter().filter_map(|text| text.parse::<SocketAddr>().ok());
        addresses.filter(move |address| u32::from(address.port()) == port)
    }
}

impl Task {
    /// Returns what the task's node has observed about its application.
    pub fn observations(&self) -> Option<&TaskObservations> {
        self.status.as_ref()?.observations.as_ref()
    }

    /// Returns the sockets on which the task listens, if they are known.
    pub fn listening(&self) -> Option<&ListeningSockets> {
        self.observations()?.listening.as_ref()
    }
}

impl Service {
    /// Returns the published ports that forward TCP connections to the tasks.
    pub fn published_tcp_ports(&self) -> impl Iterator<Item = &PortConfig> {
        self.ports().iter().filter(|port| port.protocol() == Protocol::Tcp && port.target != 0)
    }

    /// Returns the container ports to which routes forward requests.
    pub fn routed_ports(&self) -> BTreeSet<u32> {
        let mut ports = BTreeSet::new();
        for route in route::effective_routes(self) {
            let is_forwarded = !route.is_in_maintenance()
                && !route.always_redirects()
                && route.disabled_reason().is_none();
            if is_forwarded {
                ports.insert(route.port);
            }
        }
        ports
    }

    /// Returns the container ports that receive TCP connections from published ports or routes.
    pub fn served_ports(&self) -> BTreeSet<u32> {
        let mut ports = self.routed_ports();
        ports.extend(self.published_tcp_ports().map(|port| port.target));
        ports
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_sockets_do_not_serve_other_containers() {
        let addresses = ["127.0.0.1:1", "[::1]:2", "[::ffff:127.0.0.1]:3", "0.0.0.0:4", "[::]:5"];
        let sockets =
            ListeningSockets { addresses: addresses.map(String::from).into(), truncated: false };
        assert_eq!((1..=6).filter(|port| sockets.accepts(*port)).collect::<Vec<_>>(), [4, 5]);
        assert!(sockets.is_loopback_only(3) && !sockets.is_loopback_only(6));
    }

    #[test]
    fn truncated_list_is_no_evidence_of_a_closed_port() {
        let addresses = (1..=100).map(|port| format!("0.0.0.0:{port}")).collect();
        let listening = Some(ListeningSockets { addresses, truncated: false });
        let mut observations = TaskObservations { listening, ..TaskObservations::default() };
        observations.truncate();

        let sockets = observations.listening.unwrap();
        assert!(!sockets.accepts(100) && !sockets.rejects(100));
    }
}
