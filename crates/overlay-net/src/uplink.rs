//! Addresses of uplinks. An uplink is the pair of links between a network's namespace and the host's. Its addresses are
//! link-local and unique on the node, so that networks with the same subnet do not conflict.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use crate::error::{NetError, Result};

/// The addresses of all uplinks. The metadata address of cloud providers, 169.254.169.254, is not among them.
pub(crate) const RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 128, 0), 19);
/// The host's own loopback addresses.
pub(crate) const LOOPBACK: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8);
/// Most uplinks of a node; each has two addresses.
const MAX_SLOTS: u16 = 4096;

/// The number of an uplink on its node.
pub(crate) type Slot = u16;

/// The lowest free slot.
pub(crate) fn allocate_slot(used: &BTreeSet<Slot>) -> Result<Slot> {
    (0..MAX_SLOTS).find(|slot| !used.contains(slot)).ok_or_else(|| {
        NetError::Invalid(format!("all {MAX_SLOTS} networks of this node are taken"))
    })
}

/// The address of the host's end.
pub(crate) fn host_end(slot: Slot) -> Ipv4Addr {
    Ipv4Addr::from_bits(RANGE.network().to_bits() + u32::from(slot) * 2)
}

/// The address of the network's end.
pub(crate) fn network_end(slot: Slot) -> Ipv4Addr {
    Ipv4Addr::from_bits(host_end(slot).to_bits() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocates_lowest_free_slot_within_range() {
        assert!(RANGE.contains(&network_end(MAX_SLOTS - 1)));
        assert_eq!(allocate_slot(&BTreeSet::from([0, 1, 3])).unwrap(), 2);
        assert!(allocate_slot(&(0..MAX_SLOTS).collect()).is_err());
    }
}
