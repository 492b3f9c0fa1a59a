//! Selects and reserves the host ports of a sandbox, in time linear in the number of ports.
//!
//! A connection to a *published* port on the host is first forwarded to an *uplink port* on the
//! network's end of the uplink, and from there to the container's *target* port. The uplink port is
//! normally the published number, and a *spare* one if that is taken.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::listeners::SocketHolders;
use super::port_reservation::{AddressCheck, Reservation, reserve};
use crate::error::{NetError, Result};
use crate::port_owner::{PortClaim, PortHolder, PortOwner, PortOwners};
use crate::port_range::PortRange;
use crate::record::BoundPort;
use crate::table::{HostPort, Protocol};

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
    sandboxes: PortOwners,
    services: PortOwners,
    /// Claims that predate a service's. A container that restarts may take its own again.
    earlier_claims: HashSet<PortClaim>,
    socket_holders: SocketHolders,
    /// Whether another program may have the sockets of the requested ports.
    has_handover: bool,
    /// The port that was assigned dynamically to each target on all addresses of one family.
    dynamic_ports: HashMap<PortNumber, u16>,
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
        socket_holders: SocketHolders,
    ) -> Self {
        Self {
            sandbox_id: sandbox_id.to_owned(),
            network_id: network_id.to_owned(),
            address,
            gateways,
            sandboxes: PortOwners::default(),
            services: PortOwners::default(),
            earlier_claims: HashSet::new(),
            socket_holders,
            has_handover: false,
            dynamic_ports: HashMap::new(),
            uplink_ports: HashSet::new(),
            spare_counts: HashMap::new(),
            cursors: HashMap::new(),
        }
    }

    /// Marks the ports of the routing mesh as used, except by the claims that predate them.
    pub fn set_services(&mut self, services: PortOwners, earlier_claims: HashSet<PortClaim>) {
        self.services = services;
        self.earlier_claims = earlier_claims;
    }

    /// Allocates ports without reserving them, because another program may have their sockets.
    pub fn allow_handover(&mut self) {
        self.has_handover = true;
    }

    /// Marks a port on the network's end of the uplink as used.
    pub fn add_uplink_port(&mut self, protocol: Protocol, port: u16) {
        self.uplink_ports.insert((protocol, port));
    }

    /// Marks a port of a sandbox as used.
    pub fn add_sandbox_port(&mut self, sandbox_id: &str, bound: &BoundPort) {
        let holder = PortHolder::Sandbox(sandbox_id.to_owned());
        self.sandboxes.insert(PortOwner { claim: bound.port.claim(), holder });
        if bound.network_id == self.network_id {
            self.add_uplink_port(bound.port.protocol, bound.inner);
        }
    }

    /// Allocates the first available port of `range`, and reserves it unless it has a handover. Must
    /// be called in the host namespace.
    pub fn allocate(&mut self, range: PortRange) -> Result<(BoundPort, Option<Reservation>)> {
        let PortRange { host_ip, published: (first, last), target, protocol } = range;
        let id = self.sandbox_id.clone();
        if target == 0 {
            return Err(NetError::Invalid(format!("invalid target port 0 for sandbox {id}")));
        }

        let gateway_alias = match host_ip {
            Some(IpAddr::V4(address)) => self.gateways.get(&address).copied(),
            Some(IpAddr::V6(_)) if protocol == Protocol::Sctp => {
                return Err(NetError::Unsupported("publishing an SCTP port on IPv6".to_owned()));
            }
            _ => None,
        };
        // No host interface has the gateway address of a node-local network, so bind the host
        // address that stands for it instead.
        let bind_address =
            gateway_alias.map(IpAddr::V4).or(host_ip).unwrap_or(Ipv4Addr::UNSPECIFIED.into());

        let cursor_key = (host_ip, protocol, range.published);
        let start = self.cursors.get(&cursor_key).copied().unwrap_or(first);
        let mut port = HostPort { host_ip, published: start, target, protocol };
        let is_dynamic = first == 0 && bind_address.is_unspecified();
        let sibling = if is_dynamic { self.reserve_sibling(port, bind_address) } else { None };
        let reservation = match sibling {
            Some(reservation) => Some(reservation),
            None if self.has_handover && first != 0 => {
                self.check_unclaimed(port.claim())?;
                None
            }
            None => Some(self.reserve_first_free(&mut port, last, bind_address)?),
        };
        if first < last {
            self.cursors.insert(cursor_key, port.published);
        }

        // If port 0 was requested, the kernel has chosen one.
        if let Some(reservation) = &reservation {
            port.published = reservation.claim.port;
        }
        if is_dynamic {
            self.dynamic_ports.insert((protocol, target), port.published);
        }
        let inner = self.uplink_port(&port)?;
        let bound = BoundPort {
            port,
            network_id: self.network_id.clone(),
            address: self.address,
            inner,
            gateway_alias,
        };
        self.add_sandbox_port(&id, &bound);
        Ok((bound, reservation.filter(|_| !self.has_handover)))
    }

    /// Reserves the number that the same target has in the other family, as Docker does.
    fn reserve_sibling(&self, port: HostPort, address: IpAddr) -> Option<Reservation> {
        let published = *self.dynamic_ports.get(&(port.protocol, port.target))?;
        self.try_reserve(&HostPort { published, ..port }, address).ok()
    }

    /// Advances `port` up to the number `last`, until it can be reserved.
    fn reserve_first_free(
        &self,
        port: &mut HostPort,
        last: u16,
        address: IpAddr,
    ) -> Result<Reservation> {
        loop {
            match self.try_reserve(port, address) {
                Err(NetError::PortInUse { .. }) if port.published < last => port.published += 1,
                Err(NetError::PortInUse { holder: PortHolder::Process(_), .. }) => {
                    let claim = port.claim();
                    let holder = self.socket_holders.find(claim);
                    return Err(in_use_error(claim, holder.unwrap_or(PortHolder::Process(None))));
                }
                result => return result,
            }
        }
    }

    /// Fails if a sandbox or a service has the port.
    fn check_unclaimed(&self, claim: PortClaim) -> Result<()> {
        let service = self.services.overlapping(claim).next();
        let service = service.filter(|_| !self.earlier_claims.contains(&claim));
        if let Some(owner) = self.sandboxes.overlapping(claim).next().or(service) {
            return Err(in_use_error(claim, owner.holder.clone()));
        }
        Ok(())
    }

    fn try_reserve(&self, port: &HostPort, address: IpAddr) -> Result<Reservation> {
        let claim = port.claim();
        self.check_unclaimed(claim)?;

        match reserve(SocketAddr::new(address, port.published), port.protocol, AddressCheck::Local)
        {
            Err(error) if error.is_address_in_use() => {
                Err(in_use_error(claim, PortHolder::Process(None)))
            }
            result => result,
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

fn in_use_error(claim: PortClaim, holder: PortHolder) -> NetError {
    NetError::PortInUse { address: claim.socket_addr(), protocol: claim.protocol.name(), holder }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_used_ports_until_range_is_exhausted() {
        let target = ("net", Ipv4Addr::LOCALHOST);
        let mut allocator =
            PortAllocator::new("a", target, BTreeMap::new(), SocketHolders::default());
        let service = PortHolder::Service("web".to_owned());
        let mut services = PortOwners::default();
        for port in 1..=u16::MAX {
            let claim = PortClaim::of_socket(Protocol::Tcp, (Ipv4Addr::UNSPECIFIED, port).into());
            services.insert(PortOwner { claim, holder: service.clone() });
            allocator.add_uplink_port(Protocol::Tcp, port);
        }
        allocator.set_services(services, HashSet::new());
        let range = PortRange {
            host_ip: None,
            published: (1, u16::MAX),
            target: 80,
            protocol: Protocol::Tcp,
        };
        match allocator.allocate(range) {
            Err(NetError::PortInUse { address, holder, .. }) => {
                assert_eq!((address.port(), holder), (u16::MAX, service));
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
