//! Names and hardware addresses of links. They follow from ids only, so that whatever a crash has left behind is recognised.

use std::hash::Hasher;
use std::net::Ipv4Addr;

use fnv::FnvHasher;

use crate::netlink::link::Mac;

/// Prefix of the host's end of every uplink; the host's rules match on it.
pub(crate) const UPLINK_PREFIX: &str = "su";
/// A network's end of its uplink.
pub(crate) const UPLINK_PEER: &str = "up0";
/// Prefix of a container's link in its network's namespace.
pub(crate) const VETH_PREFIX: &str = "c";
/// Prefix of a container's links in its own namespace.
pub(crate) const ETH_PREFIX: &str = "eth";
/// Hardware address of a network's end of every container link: containers see one router, however many links it has.
pub(crate) const ROUTER_MAC: Mac = [0x02, 0x53, 0x57, 0x41, 0x52, 0x4d];

/// The host's end of a network's uplink.
pub(crate) fn uplink(network: &str) -> String {
    format!("{UPLINK_PREFIX}{}", digest(&[network]))
}

/// A container's link in its network's namespace.
pub(crate) fn veth(network: &str, sandbox: &str) -> String {
    format!("{VETH_PREFIX}{}", digest(&[network, sandbox]))
}

/// A network's VXLAN device.
pub(crate) fn vxlan(vni: u32) -> String {
    format!("vx{vni}")
}

/// A container's link in its own namespace.
pub(crate) fn eth(position: usize) -> String {
    format!("{ETH_PREFIX}{position}")
}

/// Hardware address of a container's link, unique in its network.
pub(crate) fn container_mac(address: Ipv4Addr) -> Mac {
    let [a, b, c, d] = address.octets();
    [0x02, 0x42, a, b, c, d]
}

/// Hardware address of a node's VXLAN device in the network where the node has that address.
pub(crate) fn node_mac(node_address: Ipv4Addr) -> Mac {
    let [a, b, c, d] = node_address.octets();
    [0x02, 0x53, a, b, c, d]
}

/// Twelve hexadecimal digits, which fit a link name with the longest prefix. The same in every version of this program.
fn digest(parts: &[&str]) -> String {
    let mut hasher = FnvHasher::default();
    for part in parts {
        hasher.write(part.as_bytes());
        // Separates the parts, so that "ab" and "c" differ from "a" and "bc".
        hasher.write_u8(0);
    }
    format!("{:012x}", hasher.finish() >> 16)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::link::NAME_MAX;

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
