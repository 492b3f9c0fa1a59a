//! Interfaces in a network's namespace that are used as route targets.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use crate::naming;
use crate::netlink::link::Mac;
use crate::table::Attachment;

/// Interface indexes of a network.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interfaces {
    /// The trunk, which leads to the other nodes. In an encrypted network, it is a TAP device.
    pub vxlan: Option<u32>,
    pub uplink: Option<Uplink>,
    /// Local containers, keyed by address.
    pub containers: BTreeMap<Ipv4Addr, LocalEndpointLink>,
}

/// The network-side link and addresses of a local container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalEndpointLink {
    /// Index of the network-side end of the veth pair.
    pub link: u32,
    pub mac: Mac,
    /// Secondary addresses.
    pub secondary_addresses: Vec<IpAddr>,
}

impl LocalEndpointLink {
    pub fn new(attachment: &Attachment, address: Ipv4Addr, link: u32) -> Self {
        let mac = attachment.mac.unwrap_or_else(|| naming::container_mac(address));
        Self { link, mac, secondary_addresses: attachment.extra.clone() }
    }
}

/// The network-side end of the uplink.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Uplink {
    pub index: u32,
    /// Address of the host-side end.
    pub gateway: Ipv4Addr,
    /// Whether the link also carries IPv6.
    pub has_ipv6: bool,
}
