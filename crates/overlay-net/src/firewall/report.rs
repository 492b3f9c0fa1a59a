//! Finds the container and cluster traffic that the host's firewall drops. A rule that may match
//! counts as allowing the traffic, so that an unusual configuration is not reported by mistake.
//! Performs no I/O.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::plan::{Forwarding, is_iptables};
use super::{FIREWALLD_TABLE, USER_CHAIN};
use crate::netfilter::filter::verdict::{Connection, Interface, Packet, Uncertain};
use crate::netfilter::filter::{Backend, Table};
use crate::table::Protocol;
use crate::uplink;

/// A chain that ufw adds to the `filter` table.
pub(super) const UFW_CHAIN: &str = "ufw-user-input";

/// Traffic that a chain of the host's firewall drops.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FirewallBlock {
    /// The program that configures the chain: `ufw`, `firewall-cmd`, `iptables`, `iptables-legacy`
    /// or `nft`.
    pub program: &'static str,
    /// The base chain: `FAMILY TABLE CHAIN` for `nft`, and otherwise only its name.
    pub chain: String,
    /// Whether the chain drops outbound container traffic or traffic to published ports.
    pub forwarding: bool,
    /// Blocked TCP ports of the node.
    pub tcp_ports: Vec<u16>,
    /// Blocked UDP ports of the node.
    pub udp_ports: Vec<u16>,
}

/// A chain that rejects the host's own connections to its published ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutputBlock {
    /// The base chain, as in [`FirewallBlock::chain`].
    pub chain: String,
    /// The addresses to which those connections are translated.
    pub range: Ipv4Net,
}

/// A port on which the node receives traffic from other nodes or from clients.
#[derive(Clone, Debug)]
pub(crate) struct Listener {
    pub protocol: Protocol,
    pub port: u16,
    pub address: Option<Ipv4Addr>,
    pub interface: Option<Interface>,
    /// Addresses of the senders. `None` stands for an unknown address.
    pub sources: Vec<Option<Ipv4Addr>>,
}

/// Returns one entry for each base chain of `table` that drops any of the traffic.
pub(crate) fn blocks(
    table: &Table,
    forwarding: &Forwarding,
    listeners: &[Listener],
) -> Vec<FirewallBlock> {
    let mut blocks = Vec::new();
    // The listeners and the suggested commands are those of IPv4.
    if table.backend == Backend::Ip6 {
        return blocks;
    }

    if forwarding.is_needed {
        let packets = forwarding.packets();
        for chain in table.base_chains(libc::NF_INET_FORWARD) {
            if packets.iter().any(|packet| drops(table, chain, packet)) {
                blocks.push(FirewallBlock { forwarding: true, ..identify(table, chain) });
            }
        }
    }

    for chain in table.base_chains(libc::NF_INET_LOCAL_IN) {
        let tcp_ports = blocked_ports(table, chain, listeners, Protocol::Tcp);
        let udp_ports = blocked_ports(table, chain, listeners, Protocol::Udp);
        if !tcp_ports.is_empty() || !udp_ports.is_empty() {
            blocks.push(FirewallBlock { tcp_ports, udp_ports, ..identify(table, chain) });
        }
    }

    blocks
}

/// Returns the first output chain of `table` that rejects packets to the uplinks. Oracle Cloud's images
/// do that for all link-local addresses: <https://github.com/k3s-io/k3s/issues/977>.
pub(crate) fn output_block(table: &Table) -> Option<OutputBlock> {
    if table.backend == Backend::Ip6 {
        return None;
    }

    let any_slot = 0;
    let any_port = 49_998;
    let packet = Packet {
        input: None,
        output: None,
        source: None,
        destination: Some(uplink::network_end(any_slot)),
        protocol: Protocol::Tcp,
        port: Some(any_port),
        connection: Connection::Translated,
    };

    let mut chains = table.base_chains(libc::NF_INET_LOCAL_OUT);
    let chain = chains.find(|chain| table.rejects(chain, &packet))?;
    Some(OutputBlock { chain: identify(table, chain).chain, range: uplink::ADDRESS_RANGE })
}

/// Returns the ports of `protocol` that at least one of their senders cannot reach.
fn blocked_ports(
    table: &Table,
    chain: &str,
    listeners: &[Listener],
    protocol: Protocol,
) -> Vec<u16> {
    listeners
        .iter()
        .filter(|listener| listener.protocol == protocol)
        .filter(|listener| listener.packets().any(|packet| drops(table, chain, &packet)))
        .map(|listener| listener.port)
        .collect()
}

fn drops(table: &Table, chain: &str, packet: &Packet) -> bool {
    table.drops(chain, packet, Uncertain::Allow, USER_CHAIN)
}

impl Listener {
    fn packets(&self) -> impl Iterator<Item = Packet> {
        self.sources.iter().map(|source| Packet {
            input: self.interface.clone(),
            output: None,
            source: *source,
            destination: self.address,
            protocol: self.protocol,
            port: Some(self.port),
            connection: Connection::New,
        })
    }
}

/// Returns a block that names the chain and its program, and no traffic yet.
pub(super) fn identify(table: &Table, chain: &str) -> FirewallBlock {
    let program = if table.name.starts_with(FIREWALLD_TABLE) {
        "firewall-cmd"
    } else if table.chains.contains_key(UFW_CHAIN) {
        "ufw"
    } else {
        return identify_backend(table, chain);
    };
    FirewallBlock { program, chain: chain.to_owned(), ..FirewallBlock::default() }
}

/// Like [`identify`], but names the program that edits the chain directly.
pub(super) fn identify_backend(table: &Table, chain: &str) -> FirewallBlock {
    let (program, chain) = match table.backend.family() {
        None => ("iptables-legacy", chain.to_owned()),
        Some(_) if is_iptables(table) => ("iptables", chain.to_owned()),
        Some((_, family)) => ("nft", format!("{family} {} {chain}", table.name)),
    };
    FirewallBlock { program, chain, ..FirewallBlock::default() }
}
