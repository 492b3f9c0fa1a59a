//! Lists the sockets on which a task listens, and selects those that it is meant to serve.

use std::collections::{BTreeSet, HashSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use swarm_api::ListeningSockets;
use swarm_api::readiness::{ContainerPort, ContainerPorts};
use swarm_dns::stub::RESOLVER_ADDR;
use swarm_overlay_net::netlink::sock_diag::{self, TcpSocket};

/// The listening TCP sockets and the unconnected UDP sockets of a task.
#[derive(Debug)]
pub struct Listeners {
    tcp: Vec<SocketAddr>,
    udp: Vec<SocketAddr>,
    /// The range from which the kernel selects a port if a program asks for any.
    ephemeral: RangeInclusive<u16>,
}

impl Listeners {
    /// Lists the sockets in the calling thread's namespace, or returns `None` if that fails.
    pub fn in_namespace() -> Option<Self> {
        Self::read(|socket| socket.local.ip() != RESOLVER_ADDR.ip())
    }

    /// Like [`Self::in_namespace`], but lists only the sockets that the processes `pids` have open.
    pub fn of_processes(pids: &[i32]) -> Option<Self> {
        let mut inodes = HashSet::new();
        for pid in pids {
            inodes.extend(sock_diag::socket_inodes(&PathBuf::from(format!("/proc/{pid}"))));
        }
        Self::read(|socket| inodes.contains(&socket.inode))
    }

    fn read(is_selected: impl Fn(&TcpSocket) -> bool) -> Option<Self> {
        let addresses = |mut sockets: Vec<TcpSocket>| -> Vec<SocketAddr> {
            sockets.retain(&is_selected);
            sockets.iter().map(|socket| socket.local).collect()
        };
        let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
        let (first, last) = range.trim().split_once('\t')?;

        Some(Self {
            tcp: addresses(sock_diag::listening_tcp().ok()?),
            // A kernel without `udp_diag` reports no UDP port, so none is ever required.
            udp: addresses(sock_diag::bound_udp().unwrap_or_default()),
            ephemeral: first.parse().ok()?..=last.parse().ok()?,
        })
    }

    /// Returns whether the task has no such socket.
    pub fn is_empty(&self) -> bool {
        self.tcp.is_empty() && self.udp.is_empty()
    }

    /// Returns all TCP sockets, and the UDP sockets on the `known` ports.
    pub fn all(&self, known: &ContainerPorts) -> ListeningSockets {
        self.select(known, |_| true)
    }

    /// Returns the sockets that the next version of the task can be expected to have too: those on
    /// the `known` ports, and those of TCP on fixed ports that other containers can reach. JMX,
    /// Erlang and RPC servers also listen on ports that differ with each start.
    pub fn fixed(&self, known: &ContainerPorts) -> ListeningSockets {
        self.select(known, |address| {
            known.contains(&ContainerPort::Tcp(address.port().into()))
                || !(self.ephemeral.contains(&address.port()) || address.ip().is_loopback())
        })
    }

    fn select(
        &self,
        known: &ContainerPorts,
        includes_tcp: impl Fn(&SocketAddr) -> bool,
    ) -> ListeningSockets {
        let includes_udp =
            |address: &SocketAddr| known.contains(&ContainerPort::Udp(address.port().into()));
        ListeningSockets {
            addresses: sorted_by_port(self.tcp.iter().copied().filter(includes_tcp)),
            udp_addresses: sorted_by_port(self.udp.iter().copied().filter(includes_udp)),
            truncated: false,
        }
    }
}

fn sorted_by_port(addresses: impl Iterator<Item = SocketAddr>) -> Vec<String> {
    let sorted: BTreeSet<_> = addresses.map(|address| (address.port(), address)).collect();
    sorted.iter().map(|(_, address)| address.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ephemeral_ports_and_udp_sockets_count_only_if_they_are_known() {
        let parse = |text: &str| -> Vec<SocketAddr> {
            text.split(' ').map(|address| address.parse().unwrap()).collect()
        };
        let listeners = Listeners {
            tcp: parse("[::]:50051 0.0.0.0:41873 127.0.0.1:9000 0.0.0.0:5432"),
            udp: parse("0.0.0.0:53 0.0.0.0:12345"),
            ephemeral: 32768..=60999,
        };
        let known = [ContainerPort::Tcp(50051), ContainerPort::Udp(53)].into();

        let fixed = listeners.fixed(&known);
        assert_eq!(fixed.describe(), "0.0.0.0:5432, [::]:50051, 0.0.0.0:53/udp");
        assert_eq!(listeners.all(&known).addresses.len(), 4);
    }
}
