//! The nodes of one network: which of them has a hardware address, and which source addresses each may use. Nodes are told
//! apart by their ids, which they cannot choose. Pure.

use std::collections::HashMap;
use std::net::IpAddr;

use crate::frame::ethernet::{Mac, macs, source_ip};
use crate::protocol;

/// A network, indexed by what frames contain. Members are given by their positions in the table.
#[derive(Debug)]
pub struct Network {
    pub vni: u32,
    pub digest: u64,
    table: protocol::Network,
    by_node: HashMap<String, usize>,
    by_mac: HashMap<Mac, usize>,
    by_address: HashMap<IpAddr, usize>,
}

impl Network {
    pub fn new(table: protocol::Network) -> Self {
        let members = || table.members.iter().enumerate();
        let by_node = members().map(|(member, m)| (m.node.clone(), member)).collect();
        let by_mac = members().map(|(member, m)| (m.mac, member)).collect();
        let addresses =
            members().flat_map(|(member, m)| m.addresses.iter().map(move |a| (*a, member)));
        let by_address = addresses.collect();
        let digest = protocol::digest(&table);
        Self { vni: table.vni, digest, by_node, by_mac, by_address, table }
    }

    /// Id of the node that has this hardware address.
    pub fn node_by_mac(&self, mac: Mac) -> Option<&str> {
        let member = *self.by_mac.get(&mac)?;
        self.table.members.get(member).map(|member| member.node.as_str())
    }

    /// A filter for frames from the node with the id `node`.
    pub fn source_filter(&self, node: &str) -> SourceFilter<'_> {
        SourceFilter { network: self, from: self.by_node.get(node).copied(), last: None }
    }

    /// Whether the member `from` may send with these source addresses: the hardware address must be the node's own, and the IP
    /// address that of the node or of one of its containers. Every node may use the gateway's address. Addresses outside of the
    /// network are those of clients of published ports.
    fn allows(&self, from: usize, (mac, source): (Mac, IpAddr)) -> bool {
        if self.by_mac.get(&mac) != Some(&from) {
            return false;
        }
        match self.by_address.get(&source) {
            Some(owner) => *owner == from,
            None => {
                let is_gateway = self.table.gateways.contains(&source);
                self.table.transit || is_gateway || is_link_local(source)
            }
        }
    }
}

/// Checks the source addresses of frames from one node. Most frames have the same ones as the frame before, and are not looked up
/// again.
pub struct SourceFilter<'a> {
    network: &'a Network,
    /// None if the node is not in the network.
    from: Option<usize>,
    /// The last source addresses that were allowed.
    last: Option<(Mac, IpAddr)>,
}

impl SourceFilter<'_> {
    /// Whether the node may send this frame.
    pub fn allows(&mut self, frame: &[u8]) -> bool {
        let (Some((_, mac)), Some(source)) = (macs(frame), source_ip(frame)) else { return false };
        if self.last == Some((mac, source)) {
            return true;
        }
        let is_allowed = self.from.is_some_and(|from| self.network.allows(from, (mac, source)));
        if is_allowed {
            self.last = Some((mac, source));
        }
        is_allowed
    }
}

/// Neighbour discovery of the node itself uses link-local addresses.
fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(a) if a.is_unicast_link_local())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(transit: bool) -> Network {
        let member = |n: u8, address: &str| protocol::Member {
            node: format!("node{n}"),
            mac: [2, 0, 0, 0, 0, n],
            addresses: vec![address.parse().unwrap()],
        };
        Network::new(protocol::Network {
            vni: 4097,
            gateways: vec!["10.0.1.1".parse().unwrap()],
            transit,
            members: vec![member(1, "10.0.1.11"), member(2, "10.0.1.12")],
        })
    }

    fn frame(mac: u8, source: [u8; 4]) -> Vec<u8> {
        let mut frame = vec![0; 34];
        frame[6..12].copy_from_slice(&[2, 0, 0, 0, 0, mac]);
        frame[12..15].copy_from_slice(&[0x08, 0x00, 0x45]);
        frame[26..30].copy_from_slice(&source);
        frame
    }

    #[test]
    fn node_may_only_use_its_own_addresses() {
        let network = network(false);
        let mut filter = network.source_filter("node1");
        assert!(filter.allows(&frame(1, [10, 0, 1, 11])));
        assert!(filter.allows(&frame(1, [10, 0, 1, 1])), "the gateway is everywhere");
        for (reason, frame) in [
            ("a container of another node", frame(1, [10, 0, 1, 12])),
            ("nobody's address", frame(1, [10, 0, 1, 99])),
            ("an address outside", frame(1, [8, 8, 8, 8])),
            ("another node's device", frame(2, [10, 0, 1, 11])),
            ("half a frame", vec![0; 20]),
        ] {
            assert!(!filter.allows(&frame), "{reason}");
        }
        assert!(
            !network.source_filter("node3").allows(&frame(1, [10, 0, 1, 11])),
            "a node that is not in it"
        );
    }

    #[test]
    fn transit_allows_external_sources_but_not_foreign_containers() {
        let network = network(true);
        let mut filter = network.source_filter("node1");
        assert!(filter.allows(&frame(1, [8, 8, 8, 8])));
        assert!(!filter.allows(&frame(1, [10, 0, 1, 12])));
    }
}
