//! Network membership: maps MAC addresses to nodes and validates each node's source addresses.
//! Nodes are identified by ID, which they cannot choose.

use std::collections::HashMap;
use std::net::IpAddr;

use crate::frame::ethernet::{Mac, macs, source_ip};
use crate::protocol;

/// A network, indexed for per-frame lookups. The values of the maps are indexes into
/// `config.members`.
#[derive(Debug)]
pub struct Network {
    pub vni: u32,
    pub digest: u64,
    config: protocol::Network,
    by_node: HashMap<String, usize>,
    by_mac: HashMap<Mac, usize>,
    by_address: HashMap<IpAddr, usize>,
}

impl Network {
    pub fn new(config: protocol::Network) -> Self {
        let mut by_node = HashMap::new();
        let mut by_mac = HashMap::new();
        let mut by_address = HashMap::new();
        for (index, member) in config.members.iter().enumerate() {
            by_node.insert(member.node.clone(), index);
            by_mac.insert(member.mac, index);
            for &address in &member.addresses {
                by_address.insert(address, index);
            }
        }

        let digest = protocol::digest(&config);
        Self { vni: config.vni, digest, by_node, by_mac, by_address, config }
    }

    /// Returns the ID of the node that owns `mac`.
    pub fn node_by_mac(&self, mac: Mac) -> Option<&str> {
        let member = *self.by_mac.get(&mac)?;
        self.config.members.get(member).map(|member| member.node.as_str())
    }

    /// Returns a source address filter for frames from `node`.
    pub fn source_filter(&self, node: &str) -> SourceFilter<'_> {
        SourceFilter {
            network: self,
            sender_index: self.by_node.get(node).copied(),
            last_allowed: None,
        }
    }

    /// Returns whether the member at `sender_index` may use these source addresses. The MAC address
    /// must be the node's, and the IP address must belong to the node, one of its containers or the
    /// gateway. Networks with `transit` set also allow unassigned addresses, which belong to
    /// clients of published ports.
    fn allows(&self, sender_index: usize, mac: Mac, source: IpAddr) -> bool {
        if self.by_mac.get(&mac) != Some(&sender_index) {
            return false;
        }

        match self.by_address.get(&source) {
            Some(owner) => *owner == sender_index,
            None => {
                let is_gateway = self.config.gateways.contains(&source);
                self.config.transit || is_gateway || is_link_local(source)
            }
        }
    }
}

/// Validates the source addresses of frames from one node. Caches the last result, because
/// consecutive frames usually have the same source.
pub struct SourceFilter<'a> {
    network: &'a Network,
    /// Member index, or `None` if the node is not in the network.
    sender_index: Option<usize>,
    /// Most recently allowed source addresses.
    last_allowed: Option<(Mac, IpAddr)>,
}

impl SourceFilter<'_> {
    /// Returns whether the node may send `frame`.
    pub fn allows(&mut self, frame: &[u8]) -> bool {
        let Some(sender_index) = self.sender_index else { return false };
        let Some((_, mac)) = macs(frame) else { return false };
        let Some(source) = source_ip(frame) else { return false };
        if self.last_allowed == Some((mac, source)) {
            return true;
        }

        let is_allowed = self.network.allows(sender_index, mac, source);
        if is_allowed {
            self.last_allowed = Some((mac, source));
        }
        is_allowed
    }
}

/// Link-local addresses are allowed because nodes use them for neighbor discovery.
fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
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
        assert!(filter.allows(&frame(1, [10, 0, 1, 1])), "every node may use the gateway address");
        for (reason, frame) in [
            ("container on another node", frame(1, [10, 0, 1, 12])),
            ("unassigned address", frame(1, [10, 0, 1, 99])),
            ("external address", frame(1, [8, 8, 8, 8])),
            ("MAC address of another node", frame(2, [10, 0, 1, 11])),
            ("truncated frame", vec![0; 20]),
        ] {
            assert!(!filter.allows(&frame), "{reason}");
        }
        assert!(
            !network.source_filter("node3").allows(&frame(1, [10, 0, 1, 11])),
            "frame from a non-member should be rejected"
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
