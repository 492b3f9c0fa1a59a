//! Accessors for what nodes observe about the applications in their tasks.

use std::net::SocketAddr;

use crate::service::readiness::{ContainerPort, ContainerPorts, MAX_CHECKED_PORTS, MAX_REQUESTS};
use crate::service::task_check::{MAX_CHECKS, MAX_NAME_LEN};
use crate::{ListeningSockets, Task, TaskObservations};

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

        if self.unresponsive_mount.len() > MAX_ITEM_LEN {
            self.unresponsive_mount.clear();
        }

        let checks = std::mem::take(&mut self.checks).into_iter();
        self.checks =
            checks.filter(|(name, _)| name.len() <= MAX_NAME_LEN).take(MAX_CHECKS).collect();

        if let Some(data) = &mut self.data {
            data.truncate();
        }

        if let Some(result) = &mut self.readiness {
            result.http_statuses.truncate(MAX_REQUESTS);
            result.steady_ports.retain(|port| port.len() <= "65535/sctp".len());
            result.steady_ports.truncate(MAX_CHECKED_PORTS);
        }

        if let Some(sockets) = &mut self.listening {
            for addresses in
                [&mut sockets.addresses, &mut sockets.udp_addresses, &mut sockets.sctp_addresses]
            {
                addresses.retain(|address| address.len() <= MAX_ITEM_LEN);
                sockets.truncated |= addresses.len() > MAX_ITEMS;
                addresses.truncate(MAX_ITEMS);
            }
        }
    }
}

impl ListeningSockets {
    /// Returns the ports to which other containers can connect.
    pub fn open_ports(&self) -> ContainerPorts {
        let reachable = self.parsed().filter(|(_, is_loopback)| !is_loopback);
        reachable.map(|(port, _)| port).collect()
    }

    /// Returns whether other containers can connect to `port`.
    pub fn accepts(&self, port: ContainerPort) -> bool {
        self.parsed().any(|(other, is_loopback)| other == port && !is_loopback)
    }

    /// Returns whether `port` is known to reject the connections of other containers.
    pub fn rejects(&self, port: ContainerPort) -> bool {
        !self.truncated && !self.accepts(port)
    }

    /// Returns whether the task listens on `port`, but only on a loopback address.
    pub fn is_loopback_only(&self, port: ContainerPort) -> bool {
        self.parsed().any(|(other, _)| other == port) && !self.accepts(port)
    }

    /// Describes the sockets as the object of "listens on".
    pub fn describe(&self) -> String {
        let mut all = self.addresses.clone();
        all.extend(self.udp_addresses.iter().map(|address| format!("{address}/udp")));
        all.extend(self.sctp_addresses.iter().map(|address| format!("{address}/sctp")));
        if all.is_empty() {
            return "no port".to_owned();
        }

        let suffix = if all.len() > MAX_DISPLAYED { " and others" } else { "" };
        all.truncate(MAX_DISPLAYED);
        format!("{}{suffix}", all.join(", "))
    }

    /// Returns the port of each socket, and whether it is bound to a loopback address.
    fn parsed(&self) -> impl Iterator<Item = (ContainerPort, bool)> {
        let tcp = self.addresses.iter().filter_map(|text| parse(text, ContainerPort::Tcp));
        let udp = self.udp_addresses.iter().filter_map(|text| parse(text, ContainerPort::Udp));
        let sctp = self.sctp_addresses.iter().filter_map(|text| parse(text, ContainerPort::Sctp));
        tcp.chain(udp).chain(sctp)
    }
}

fn parse(text: &str, to_port: fn(u32) -> ContainerPort) -> Option<(ContainerPort, bool)> {
    let address: SocketAddr = text.parse().ok()?;
    Some((to_port(address.port().into()), address.ip().to_canonical().is_loopback()))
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

#[cfg(test)]
mod tests {
    use super::ContainerPort::{Sctp, Tcp, Udp};
    use super::*;

    #[test]
    fn loopback_sockets_do_not_serve_other_containers() {
        let addresses = ["127.0.0.1:1", "[::1]:2", "[::ffff:127.0.0.1]:3", "0.0.0.0:4", "[::]:5"];
        let sockets = ListeningSockets {
            addresses: addresses.map(String::from).into(),
            udp_addresses: vec!["0.0.0.0:6".into()],
            sctp_addresses: vec!["0.0.0.0:7".into()],
            truncated: false,
        };
        assert_eq!(sockets.open_ports(), [Tcp(4), Tcp(5), Udp(6), Sctp(7)].into());
        assert!(sockets.is_loopback_only(Tcp(3)) && !sockets.is_loopback_only(Tcp(6)));
    }

    #[test]
    fn truncated_list_is_no_evidence_of_a_closed_port() {
        let addresses = (1..=100).map(|port| format!("0.0.0.0:{port}")).collect();
        let listening = Some(ListeningSockets { addresses, ..ListeningSockets::default() });
        let mut observations = TaskObservations { listening, ..TaskObservations::default() };
        observations.truncate();

        let sockets = observations.listening.unwrap();
        assert!(!sockets.accepts(Tcp(100)) && !sockets.rejects(Tcp(100)));
    }
}
