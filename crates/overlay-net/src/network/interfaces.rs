//! The interfaces of a network's namespace that routes lead to.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use crate::naming;
use crate::netlink::link::Mac;
use crate::table::Attachment;

/// Interfaces by their indexes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interfaces {
    /// The link to the other nodes.
    pub vxlan: Option<u32>,
    pub uplink: Option<Uplink>,
    /// The containers of this node, by their addresses.
    pub containers: BTreeMap<Ipv4Addr, LocalEndpointLink>,
}

/// A container of this node as its network reaches it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalEndpointLink {
    /// The network's end of its link.
    pub link: u32,
    pub mac: Mac,
    /// Addresses beside the one that it is known by.
    pub extra: Vec<IpAddr>,
}

impl LocalEndpointLink {
    pub fn new(attachment: &Attachment, address: Ipv4Addr, link: u32) -> Self {
        let mac = attachment.mac.unwrap_or_else(|| naming::container_mac(address));
        Self { link, mac, extra: attachment.extra.clone() }
    }
}

/// The network's end of its uplink.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Uplink {
    pub index: u32,
    /// Address of the host's end.
    pub gateway: Ipv4Addr,
}
