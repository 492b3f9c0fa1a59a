//! Link names and MAC addresses. Both are derived deterministically from IDs, so objects left
//! behind by a crash can be identified.

use std::hash::Hasher;
use std::net::Ipv4Addr;

use fnv::FnvHasher;

use crate::lan::LanOptions;
use crate::netlink::link::{Mac, NAME_MAX};

/// Name prefix of the host side of every uplink. The host's firewall trusts all links with this
/// prefix, because ufw and firewalld can select links only by name.
pub(crate) const UPLINK_PREFIX: &str = "swarmd";
/// Name of the uplink inside a network's namespace.
pub(crate) const UPLINK_PEER: &str = "up0";
/// Name of the fast path's veth inside a network's namespace.
pub(crate) const SHORTCUT_PEER: &str = "fast0";
/// Names of the sending and the receiving end of the veth pair inside an encrypted network's namespace.
pub(crate) const INNER_PAIR: [&str; 2] = ["fast1", "fast2"];
/// Name prefix of container veths in a network's namespace.
pub(crate) const VETH_PREFIX: &str = "c";
/// Name prefix of links inside a container's namespace.
pub(crate) const ETH_PREFIX: &str = "eth";
/// MAC address of the network side of every container link, so that all links appear as a single
/// router. The first byte marks a locally administered address, and the others spell `SWARM`.
pub(crate) const ROUTER_MAC: Mac = [0x02, 0x53, 0x57, 0x41, 0x52, 0x4d];

/// Returns the name of the host side of a network's uplink.
pub(crate) fn uplink(network: &str) -> String {
    let mut name = format!("{UPLINK_PREFIX}{}", short_hash(&[network]));
    name.truncate(NAME_MAX);
    name
}

/// Returns the name of the host side of a network's shortcut. It has the prefix of the uplinks,
/// which the host's network manager leaves alone.
pub(crate) fn shortcut(network: &str) -> String {
    let mut name = format!("{UPLINK_PREFIX}s{}", short_hash(&[network]));
    name.truncate(NAME_MAX);
    name
}

/// Returns the name of a container's veth in the network's namespace.
pub(crate) fn veth(network: &str, sandbox: &str) -> String {
    format!("{VETH_PREFIX}{}", short_hash(&[network, sandbox]))
}

impl LanOptions {
    /// Returns the name of the parent interface of the network with the data plane ID `network_id`.
    pub fn parent_name(&self, network_id: &str) -> String {
        self.parent.clone().unwrap_or_else(|| format!("dm-{}", short_hash(&[network_id])))
    }
}

/// Returns the name of a network's VXLAN device.
pub(crate) fn vxlan(vni: u32) -> String {
    format!("vx{vni}")
}

/// Returns the name of a link inside a container's namespace.
pub(crate) fn eth(position: usize) -> String {
    format!("{ETH_PREFIX}{position}")
}

/// Returns the MAC address of a container link, unique within its network.
pub(crate) fn container_mac(address: Ipv4Addr) -> Mac {
    let [a, b, c, d] = address.octets();
    [0x02, 0x42, a, b, c, d]
}

/// Returns the MAC address of the VXLAN device for the node with the given overlay address.
pub(crate) fn node_mac(node_address: Ipv4Addr) -> Mac {
    let [a, b, c, d] = node_address.octets();
    [0x02, 0x53, a, b, c, d]
}

/// Returns the MAC address of a gateway's link to a placeholder, by which a later daemon finds it.
pub(crate) fn gateway_link_mac(placeholder: &str) -> Mac {
    let mut hasher = FnvHasher::default();
    hasher.write(placeholder.as_bytes());
    let [_, _, _, a, b, c, d, e] = hasher.finish().to_be_bytes();
    [0x06, a, b, c, d, e]
}

/// Returns a hash of 12 hex digits, which must remain stable across versions.
fn short_hash(parts: &[&str]) -> String {
    let mut hasher = FnvHasher::default();
    for part in parts {
        hasher.write(part.as_bytes());
        // Add a separator so that ("ab", "c") and ("a", "bc") hash differently.
        hasher.write_u8(0);
    }
    // The upper 48 bits of the hash are 12 hex digits.
    format!("{:012x}", hasher.finish() >> 16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_fit_and_depend_on_both_ids() {
        let long = "x".repeat(128);
        for name in [uplink(&long), veth(&long, &long), vxlan((1 << 24) - 1), eth(999)] {
            assert!(name.len() <= NAME_MAX, "{name}");
        }
        assert_ne!(veth("ab", "c"), veth("a", "bc"));
        assert_eq!(veth("a", "b"), veth("a", "b"));
    }

    #[test]
    fn names_are_stable_across_versions() {
        assert_eq!(veth("a", "b"), "cab40d7820d40");
    }
}
