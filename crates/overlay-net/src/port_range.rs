//! Requests for host ports.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::table::{HostPort, Protocol};

/// Mapping from the first available port in a host port range to a container port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRange {
    pub host_ip: Option<IpAddr>,
    /// First and last host port. 0 means any port.
    pub published: (u16, u16),
    pub target: u16,
    pub protocol: Protocol,
}

impl PortRange {
    /// Returns the mapping if the range is a single, fixed host port.
    pub fn fixed(self) -> Option<HostPort> {
        let Self { host_ip, published: (published, last), target, protocol } = self;
        if published == 0 || published != last {
            return None;
        }
        Some(HostPort { host_ip, published, target, protocol })
    }
}

impl From<HostPort> for PortRange {
    fn from(HostPort { host_ip, published, target, protocol }: HostPort) -> Self {
        Self { host_ip, published: (published, published), target, protocol }
    }
}
