//! Floating addresses: IP addresses that are assigned to one healthy node at a time.

use std::net::IpAddr;

use crate::generated::{Cluster, FloatingAddressStatus, Node, NodeAvailability};
use crate::object::Stored;
use crate::text::sanitize::{escape_single_line, truncate_middle};

/// Maximum number of floating addresses in a cluster.
pub const MAX_ADDRESSES: usize = 8;
/// Node label that keeps the addresses off a node if its value is `false`.
pub const NODE_LABEL: &str = "swarm.floating-address";

const MAC_LEN: usize = 6;
/// Maximum length of a node's error, in bytes.
const MAX_ERROR_LEN: usize = 200;

/// Error for a value that cannot be a floating address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid floating address \"{0}\": expected an unused IP address in the subnet of the nodes, \
     without a prefix length"
)]
pub struct InvalidAddress(String);

/// Parses a unicast address that is valid beyond one host or link.
pub fn parse(text: &str) -> Result<IpAddr, InvalidAddress> {
    let invalid = || InvalidAddress(text.to_owned());
    let address = text.parse::<IpAddr>().map_err(|_| invalid())?.to_canonical();

    let is_link_scoped = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    if is_link_scoped || address.is_unspecified() || address.is_loopback() || address.is_multicast()
    {
        return Err(invalid());
    }
    Ok(address)
}

/// Limits a node's report and removes invalid entries.
pub fn sanitize(statuses: &mut Vec<FloatingAddressStatus>) {
    statuses.retain(|status| status.mac.len() == MAC_LEN && parse(&status.address).is_ok());
    statuses.truncate(MAX_ADDRESSES);

    for status in statuses {
        status.error = escape_single_line(&status.error).into_owned();
        truncate_middle(&mut status.error, MAX_ERROR_LEN);
    }
}

impl Cluster {
    /// Returns the floating addresses in canonical form.
    pub fn floating_addresses(&self) -> &[String] {
        self.spec.as_ref().map_or(&[], |spec| &spec.floating_addresses)
    }
}

impl Node {
    /// Returns the node's last report about the floating addresses.
    pub fn floating_addresses(&self) -> &[FloatingAddressStatus] {
        self.description.as_ref().map_or(&[], |description| &description.floating_addresses)
    }

    /// Returns whether the node may hold floating addresses. All nodes are in an unknown state
    /// after a leader election, which must not move an address.
    pub fn may_hold_floating_addresses(&self) -> bool {
        let label = self.labels().and_then(|labels| labels.get(NODE_LABEL));
        self.availability() != NodeAvailability::Drain
            && !self.is_down()
            && !self.is_shutting_down()
            && label.is_none_or(|value| value != "false")
    }
}
