//! Selects and reserves the host ports of a sandbox, in time linear in the number of ports.
//!
//! A connection to a *published* port on the host is first forwarded to an *uplink port* on the
//! network's end of the uplink, and from there to the container's *target* port. The uplink port is
//! normally the published number, and a *spare* one if that is taken.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr};

use super::port_reservation::{Reservation, reserve};
use crate::error::{NetError, PortHolder, Result};
use crate::port_range::PortRange;
use crate::record::BoundPort;
use crate::table::{HostPort, Protocol, require_ipv4};

/// First uplink port tried for a number that is published on several host addresses. Above the
/// default ephemeral range.
const FIRST_SPARE_PORT: u16 = 61_000;

type PortNumber = (Protocol, u16);
/// Host address, protocol and bounds of a host port range.
type RangeKey = (Option<IpAddr>, Protocol, (u16, u16));

/// The host ports in use on this node, and the container that receives new ones.
#[derive(Debug)]
pub(super) struct PortAllocator {
    sandbox_id: String,
    network_id: String,
    address: Ipv4Addr,
    /// Host address for each gateway of a node-local network.
    gateways: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// Owners of each port, with their host addresses.
    holders: HashMap<PortNumber, Vec<(Option<IpAddr>, PortHolder)>>,
    /// Ports in use on the network's end of the uplink.
    uplink_ports: HashSet<PortNumber>,
    /// Number of spare uplink ports tried so far.
    spare_counts: HashMap<Protocol, u16>,
    /// Last port taken from each range, so that mappings that share a range do not search it from
    /// the start.
    cursors: HashMap<RangeKey, u16>,
}

impl PortAllocator {
    /// Creates an allocator for a sandbox that has `address` in a network.
    pub fn new(
        sandbox_id: &str,
        (network_id, address): (&str, Ipv4Addr),
        gateways: BTreeMap<Ipv4Addr, Ipv4Addr>,
    ) -> Self {
        Self {
            sandbox_id: sandbox_id.to_owned(),
            network_id: network_id.to_owned(),
            address,
            gateways,
            holders: HashMap::new(),
            uplink_ports: HashSet::new(),
            spare_counts: HashMap::new(),
            cursors: HashMap::new(),
        }
    }

    /// Marks a port of the routing mesh as used on all host addresses.
    pub fn add_service_port(&mut self, protocol: Protocol, published: u16, uplink_port: u16) {
        self.holders.entry((protocol, published)).or_default().push((None, PortHolder::Service));
        self.uplink_ports.insert((protocol, uplink_port));
    }

    /// Marks a port of a sandbox as used.
    pub fn add_sandbox_port(&mut self, sandbox_id: &str, bound: &BoundPort) {
        let HostPort { host_ip, published, protocol, .. } = bound.port;
        let holder = PortHolder::Sandbox(sandbox_id.to_owned());
        self.holders.entry((protocol, published)).or_default().push((host_ip, holder));
        if bound.network_id == self.network_id {
            self.uplink_ports.insert((protocol, bound.inner));
        }
    }

    /// Reserves the first available port of `range`. Must be called in the host namespace.
    pub fn allocate(&mut self, range: PortRange) -> Result<(BoundPort, Reservation)> {
        let PortRange { host_ip, published: (first, last), target, protocol } = range;
        let id = self.sandbox_id.clone();
        if target == 0 {
            return Err(NetError::Invalid(format!("invalid target port 0 for sandbox {id}")));
        }

        let (address, gateway_alias) = match host_ip {
            Some(ip) => {
                let address = require_ipv4("host ip", ip)?;
                (Some(address), self.gateways.get(&address).copied())
            }
            None => (None, None),
        };
        // No host interface has the gateway address of a node-local network, so bind the host
        // address that stands for it instead.
        let bind_address = gateway_alias.or(address);

        let cursor_key = (host_ip, protocol, range.published);
        let start = self.cursors.get(&cursor_key).copied().unwrap_or(first);
        let mut port = HostPort { host_ip, published: start, target, protocol };
        let reservation = loop {
            match self.try_reserve(&port, bind_address) {
                Err(NetError::PortInUse { .. }) if port.published < last => port.published += 1,
                result => break result?,
            }
        };
        if first < last {
            self.cursors.insert(cursor_key, port.published);
        }

        // If port 0 was requested, the kernel has chosen one.
        port.published = reservation.port;
        let inner = self.uplink_port(&port)?;
        let bound = BoundPort {
            port,
            network_id: self.network_id.clone(),
            address: self.address,
            inner,
            gateway_alias,
        };
        self.add_sandbox_port(&id, &bound);
        Ok((bound, reservation))
    }

    fn try_reserve(&self, port: &HostPort, address: Option<Ipv4Addr>) -> Result<Reservation> {
        if let Some(holders) = self.holders.get(&(port.protocol, port.published))
            && let Some((_, holder)) = holders.iter().find(|(ip, _)| overlaps(*ip, port.host_ip))
        {
            return Err(self.in_use_error(port, holder.clone()));
        }

        reserve(address, port.protocol, port.published).map_err(|error| match error.errno() {
            Some(libc::EADDRINUSE) => self.in_use_error(port, PortHolder::Process),
            _ => error,
        })
    }

    fn in_use_error(&self, port: &HostPort, holder: PortHolder) -> NetError {
        NetError::PortInUse {
            address: (port.host_ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), port.published).into(),
            protocol: port.protocol.name(),
            requested_by: format!("sandbox {}", self.sandbox_id),
            holder,
        }
    }

    /// Returns the intermediate port on the uplink, which only has to be unique per network and
    /// protocol.
    fn uplink_port(&mut self, port: &HostPort) -> Result<u16> {
        let count = self.spare_counts.entry(port.protocol).or_default();
        let mut candidate = port.published;
        // Spare ports wrap around after 65535, and 0 is not a valid port.
        while candidate == 0 || self.uplink_ports.contains(&(port.protocol, candidate)) {
            candidate = FIRST_SPARE_PORT.wrapping_add(*count);
            *count = count.checked_add(1).ok_or_else(|| {
                NetError::Invalid("a network can publish at most 65535 ports per protocol".into())
            })?;
        }
        Ok(candidate)
    }
}

/// Returns whether bindings to two host addresses conflict. `None` stands for all addresses.
fn overlaps(first: Option<IpAddr>, second: Option<IpAddr>) -> bool {
    match (first, second) {
        (Some(first), Some(second)) => {
            first.is_unspecified() || second.is_unspecified() || first == second
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_used_ports_until_range_is_exhausted() {
        let mut allocator = PortAllocator::new("a", ("net", Ipv4Addr::LOCALHOST), BTreeMap::new());
        (1..=u16::MAX).for_each(|port| allocator.add_service_port(Protocol::Tcp, port, port));
        let range = PortRange {
            host_ip: None,
            published: (1, u16::MAX),
            target: 80,
            protocol: Protocol::Tcp,
        };
        match allocator.allocate(range) {
            Err(NetError::PortInUse { address, holder, .. }) => {
                assert_eq!((address.port(), holder), (u16::MAX, PortHolder::Service));
            }
            other => panic!("{other:?}"),
        }
        let port = HostPort { host_ip: None, published: 80, target: 80, protocol: Protocol::Tcp };
        assert!(allocator.uplink_port(&port).is_err());
        assert_eq!(
            allocator.uplink_port(&HostPort { protocol: Protocol::Udp, ..port }).unwrap(),
            80
        );
    }
}
