//! Lists the sockets on which a task listens, and selects those that it is meant to serve.

use std::collections::{BTreeSet, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use swarm_api::ListeningSockets;
use swarm_api::service::readiness::{ContainerPort, ContainerPorts};
use swarm_dns::stub::RESOLVER_ADDR;
use swarm_overlay_net::netlink::sock_diag::{self, TcpSocket};

/// Columns of `/proc/net/sctp/eps`. The local addresses are the last ones.
const SCTP_PORT_COLUMN: usize = 5;
const SCTP_INODE_COLUMN: usize = 7;

/// The listening TCP and SCTP sockets and the unconnected UDP sockets of a task.
#[derive(Debug)]
pub struct Listeners {
    tcp: Vec<SocketAddr>,
    /// `None` on a kernel without `udp_diag`.
    udp: Option<Vec<SocketAddr>>,
    sctp: Vec<SocketAddr>,
    /// The range from which the kernel selects a port if a program asks for any.
    ephemeral: RangeInclusive<u16>,
}

impl Listeners {
    /// Lists the sockets in the calling thread's namespace, or returns `None` if that fails.
    pub fn in_namespace() -> Option<Self> {
        Self::read(|address, _| address.ip() != RESOLVER_ADDR.ip())
    }

    /// Like [`Self::in_namespace`], but lists only the sockets that the processes `pids` have open.
    pub fn of_processes(pids: &[i32]) -> Option<Self> {
        let mut inodes = HashSet::new();
        for pid in pids {
            inodes.extend(sock_diag::socket_inodes(&PathBuf::from(format!("/proc/{pid}"))));
        }
        Self::read(|address, inode| inodes.contains(&inode) && address.ip() != RESOLVER_ADDR.ip())
    }

    fn read(is_selected: impl Fn(SocketAddr, u32) -> bool) -> Option<Self> {
        let addresses = |mut sockets: Vec<TcpSocket>| -> Vec<SocketAddr> {
            sockets.retain(|socket| is_selected(socket.local, socket.inode));
            sockets.iter().map(|socket| socket.local).collect()
        };
        let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
        let (first, last) = range.trim().split_once('\t')?;

        // The file is missing until the module is loaded, which the first SCTP socket causes. The
        // netlink interface would need a further module.
        let table = std::fs::read_to_string("/proc/thread-self/net/sctp/eps").unwrap_or_default();
        let mut sctp = sctp_endpoints(&table);
        sctp.retain(|(address, inode)| is_selected(*address, *inode));

        Some(Self {
            tcp: addresses(sock_diag::listening_tcp().ok()?),
            udp: sock_diag::bound_udp().ok().map(addresses),
            sctp: sctp.into_iter().map(|(address, _)| address).collect(),
            ephemeral: first.parse().ok()?..=last.parse().ok()?,
        })
    }

    /// Returns whether the task has no such socket.
    pub fn is_empty(&self) -> bool {
        self.tcp.is_empty() && self.udp.as_ref().is_none_or(Vec::is_empty) && self.sctp.is_empty()
    }

    /// Returns all TCP and SCTP sockets, and the UDP sockets on the `known` ports.
    pub fn all(&self, known: &ContainerPorts) -> ListeningSockets {
        let is_udp = |port: &ContainerPort| matches!(port, ContainerPort::Udp(_));
        // A port that cannot be listed must not pass for a closed one.
        let truncated = self.udp.is_none() && known.iter().any(is_udp);
        ListeningSockets {
            truncated,
            ..self.select(|port, _| !is_udp(&port) || known.contains(&port))
        }
    }

    /// Returns the sockets that the next version of the task can be expected to have too: those on
    /// the `known` ports, and those on fixed ports that other containers can reach. JMX, Erlang and
    /// RPC servers also listen on ports that differ with each start, as do the UDP sockets of
    /// clients.
    pub fn fixed(&self, known: &ContainerPorts) -> ListeningSockets {
        self.select(|port, address| {
            known.contains(&port)
                || !(self.ephemeral.contains(&address.port()) || address.ip().is_loopback())
        })
    }

    fn select(&self, includes: impl Fn(ContainerPort, SocketAddr) -> bool) -> ListeningSockets {
        let list = |addresses: &[SocketAddr], to_port: fn(u32) -> ContainerPort| {
            let all = addresses.iter().copied();
            sorted_by_port(all.filter(|address| includes(to_port(address.port().into()), *address)))
        };
        ListeningSockets {
            addresses: list(&self.tcp, ContainerPort::Tcp),
            udp_addresses: list(self.udp.as_deref().unwrap_or_default(), ContainerPort::Udp),
            sctp_addresses: list(&self.sctp, ContainerPort::Sctp),
            truncated: false,
        }
    }
}

/// Returns the addresses and inodes in `/proc/net/sctp/eps`, which lists the listening endpoints.
fn sctp_endpoints(table: &str) -> Vec<(SocketAddr, u32)> {
    let mut endpoints = Vec::new();
    for line in table.lines() {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let Some([inode, addresses @ ..]) = columns.get(SCTP_INODE_COLUMN..) else { continue };
        // The heading has no numbers.
        let Ok(port) = columns[SCTP_PORT_COLUMN].parse::<u16>() else { continue };
        let Ok(inode) = inode.parse::<u32>() else { continue };

        for address in addresses.iter().filter_map(|text| text.parse::<IpAddr>().ok()) {
            endpoints.push((SocketAddr::new(address, port), inode));
        }
    }
    endpoints
}

fn sorted_by_port(addresses: impl Iterator<Item = SocketAddr>) -> Vec<String> {
    let sorted: BTreeSet<_> = addresses.map(|address| (address.port(), address)).collect();
    sorted.iter().map(|(_, address)| address.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ephemeral_ports_count_only_if_they_are_known() {
        let parse = |text: &str| -> Vec<SocketAddr> {
            text.split(' ').map(|address| address.parse().unwrap()).collect()
        };
        let listeners = Listeners {
            tcp: parse("[::]:50051 0.0.0.0:41873 127.0.0.1:9000 0.0.0.0:5432"),
            udp: Some(parse("0.0.0.0:53 0.0.0.0:8125 0.0.0.0:45678")),
            sctp: Vec::new(),
            ephemeral: 32768..=60999,
        };
        let known = [ContainerPort::Tcp(50051), ContainerPort::Udp(53)].into();

        let fixed = listeners.fixed(&known);
        assert_eq!(fixed.describe(), "0.0.0.0:5432, [::]:50051, 0.0.0.0:53/udp, 0.0.0.0:8125/udp");
        assert_eq!(listeners.all(&known).addresses.len(), 4);
        assert!(!Listeners { udp: None, ..listeners }.all(&known).rejects(ContainerPort::Udp(53)));
    }

    #[test]
    fn parses_each_address_of_an_sctp_endpoint() {
        let table = " ENDPT     SOCK   STY SST HBKT LPORT   UID INODE LADDRS\n\
                     ffff8801 ffff8802 2   10  29   3868      0 4711 10.0.0.2 127.0.0.1 \n";
        let expected = ["10.0.0.2:3868", "127.0.0.1:3868"]
            .map(|text| (text.parse::<SocketAddr>().unwrap(), 4711));
        assert_eq!(sctp_endpoints(table), expected);
    }
}
