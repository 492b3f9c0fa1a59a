//! Host port ranges and the selection of an available port. Performs no I/O.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use swarm_overlay_net::{HostPort, Protocol};

/// Mapping from one port in a host port range to a container port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRange {
    pub host_ip: Option<IpAddr>,
    /// First and last host port. 0 means any port.
    pub published: (u16, u16),
    pub target: u16,
    pub protocol: Protocol,
}

impl From<HostPort> for PortRange {
    fn from(HostPort { host_ip, published, target, protocol }: HostPort) -> Self {
        Self { host_ip, published: (published, published), target, protocol }
    }
}

impl PortRange {
    /// Returns the mapping for the first port in the range.
    pub(crate) fn first(&self) -> HostPort {
        let Self { host_ip, published: (published, _), target, protocol } = *self;
        HostPort { host_ip, published, target, protocol }
    }
}

/// Removes an unavailable port from the start of one range. Returns `false` if no such range has another port.
pub(crate) fn skip_port(ranges: &mut [PortRange], port: u16) -> bool {
    let mut bounds = ranges.iter_mut().map(|range| &mut range.published);
    let Some((first, _)) = bounds.find(|(first, last)| *first == port && port < *last) else {
        return false;
    };
    *first += 1;
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_ports_until_range_is_exhausted() {
        let range =
            |published| PortRange { host_ip: None, published, target: 80, protocol: Protocol::Tcp };
        let mut ranges = [range((8080, 8080)), range((8080, 8081))];
        assert!(skip_port(&mut ranges, 8080));
        assert_eq!(ranges.each_ref().map(|range| range.first().published), [8080, 8081]);
        assert!(!skip_port(&mut ranges, 8080) && !skip_port(&mut ranges, 8081));
    }
}
