//! The table of a node's port owners: services, containers, the HTTP proxy and other programs.
//!
//! An owner *claims* a port on a range of host addresses. Two ranges are either disjoint, or one
//! contains the other. The host rules try the narrowest range first, so a later claim never takes
//! traffic from an earlier one as long as it gets no rule while an earlier claim *covers* it.

use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::table::{HostPort, IngressPort, NODE_LOCAL_PREFIX, Protocol};

/// Length of an abbreviated container ID.
const SHORT_ID_LEN: usize = 12;

/// A port on a range of host addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PortClaim {
    pub protocol: Protocol,
    pub port: u16,
    pub addresses: IpNet,
}

/// A claim and its holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortOwner {
    pub claim: PortClaim,
    pub holder: PortHolder,
}

/// The receiver of a port's traffic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PortHolder {
    /// A host process, with its name if that is known.
    Process(Option<String>),
    /// The HTTP proxy, which serves the routes.
    Routes,
    /// The service with this name, through the routing mesh.
    Service(String),
    /// The sandbox with this ID, which is that of a standalone container or a task.
    Sandbox(String),
}

/// The treatment of a port that another program, such as Docker, publishes too. No socket is bound
/// in either state, so that the program can bind the port at any time. Established TCP connections
/// are unaffected by a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PortHandover {
    /// The other program receives the new connections.
    Withheld,
    /// The service receives them, except on IPv6, which needs a socket.
    Overriding,
}

/// Port owners, indexed by protocol and number.
#[derive(Clone, Debug, Default)]
pub(crate) struct PortOwners(HashMap<(Protocol, u16), Vec<PortOwner>>);

impl PortClaim {
    /// Returns the claim of a socket. An unspecified address stands for all of its family.
    pub fn of_socket(protocol: Protocol, socket: SocketAddr) -> Self {
        let addresses = match socket.ip() {
            IpAddr::V4(address) if address.is_unspecified() => Ipv4Net::default().into(),
            IpAddr::V6(address) if address.is_unspecified() => Ipv6Net::default().into(),
            address => address.into(),
        };
        Self { protocol, port: socket.port(), addresses }
    }

    /// Returns the first address of the range, with the port.
    pub fn socket_addr(&self) -> SocketAddr {
        SocketAddr::new(self.addresses.network(), self.port)
    }

    pub(crate) fn is_ipv6(&self) -> bool {
        self.addresses.addr().is_ipv6()
    }

    /// Returns whether this claim includes all traffic of `other`.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        (self.protocol, self.port) == (other.protocol, other.port)
            && self.addresses.contains(&other.addresses)
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.covers(other) || other.covers(self)
    }
}

impl fmt::Display for PortClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let length = self.addresses.prefix_len();
        if length == 0 || length == self.addresses.max_prefix_len() {
            write!(f, "{}/{}", self.socket_addr(), self.protocol)
        } else {
            write!(f, "{}:{}/{}", self.addresses, self.port, self.protocol)
        }
    }
}

impl PortHandover {
    /// Returns whether `claim` receives new connections in this state.
    pub(crate) fn serves(self, claim: PortClaim) -> bool {
        self == Self::Overriding && !claim.is_ipv6()
    }
}

impl HostPort {
    pub(crate) fn claim(&self) -> PortClaim {
        let address = self.host_ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        PortClaim::of_socket(self.protocol, SocketAddr::new(address, self.published))
    }
}

impl IngressPort {
    pub(crate) fn claim(&self) -> PortClaim {
        let addresses = self.host_ip.unwrap_or(Ipv4Net::default().into());
        PortClaim { protocol: self.protocol, port: self.published, addresses }
    }
}

impl PortHolder {
    /// Returns whether the managers do not already know the holder's ports from a service's spec.
    pub(crate) fn is_node_local(&self) -> bool {
        match self {
            Self::Process(_) | Self::Routes => true,
            Self::Service(_) => false,
            Self::Sandbox(id) => id.starts_with(NODE_LOCAL_PREFIX),
        }
    }

    /// Returns whether the holder may have released its port only in order to restart.
    pub(crate) fn may_return(&self) -> bool {
        match self {
            Self::Process(name) => name.is_some(),
            Self::Sandbox(_) => self.is_node_local(),
            Self::Routes | Self::Service(_) => false,
        }
    }
}

impl fmt::Display for PortHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process(Some(name)) => write!(f, "process {name}"),
            Self::Process(None) => f.write_str("a host process"),
            Self::Routes => f.write_str("the proxy of the HTTP routes"),
            Self::Service(name) => write!(f, "service {name}"),
            Self::Sandbox(id) => match id.strip_prefix(NODE_LOCAL_PREFIX) {
                Some(id) => write!(f, "container {}", id.get(..SHORT_ID_LEN).unwrap_or(id)),
                None => write!(f, "task {id}"),
            },
        }
    }
}

impl PortOwners {
    pub fn insert(&mut self, owner: PortOwner) {
        self.0.entry((owner.claim.protocol, owner.claim.port)).or_default().push(owner);
    }

    /// Returns the owners whose claims overlap `claim`.
    pub fn overlapping(&self, claim: PortClaim) -> impl Iterator<Item = &PortOwner> {
        let owners = self.0.get(&(claim.protocol, claim.port)).into_iter().flatten();
        owners.filter(move |owner| owner.claim.overlaps(&claim))
    }
}
