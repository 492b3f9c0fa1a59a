//! Per-network IP allocation within one pass. Task and node addresses are allocated upward from the
//! bottom of the range, and virtual IPs downward from the top.

use std::collections::{BTreeMap, HashSet};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::sync::Arc;

use ipnet::Ipv4Net;
use swarm_api::id::{Id, IdBuf};
use swarm_api::network::subnet;
use swarm_api::object::Stored;
use swarm_api::{IpamConfig, Network, Node, Service, Task};

use super::AllocationError;
use super::address_pool::host_addresses;
use super::subnet::{can_expand, expand_network, no_subnet_error};
use crate::pass::Pass;
use crate::pass::addresses::{AddressIndex, AddressRefs, adjust_count};

/// Address pools by network ID, built lazily.
pub(crate) struct IpPools {
    addresses: AddressIndex,
    /// A network has an entry once it has been looked up. `None` means that it has no subnet.
    pools: BTreeMap<IdBuf<Network>, Option<IpPool>>,
}

/// Allocation state of one network.
pub(crate) struct IpPool {
    network_name: String,
    /// Whether the network gets an additional subnet when it is exhausted.
    auto_expands: bool,
    subnets: Vec<Ipv4Net>,
    /// The allocatable addresses of each subnet, as integers.
    ranges: Vec<RangeInclusive<u32>>,
    /// Gateways and other reserved addresses, which are never allocated.
    reserved: HashSet<u32>,
    /// Addresses in use or recently released. Released addresses are reused last, because DNS
    /// records and connections may still refer to them.
    usage: Arc<AddressRefs>,
    /// Number of addresses already scanned from the bottom and from the top of the ranges.
    scanned_from_bottom: u64,
    scanned_from_top: u64,
}

impl IpPools {
    /// Creates the pools from the cached address index and the pending changes of `pass`.
    pub(crate) fn new(pass: &Pass<'_>) -> IpPools {
        let mut addresses = pass.cache.addresses().clone();
        for (id, task) in &pass.tasks {
            addresses.replace(pass.view.get::<Task>(id), task.as_deref());
        }
        for (id, node) in &pass.nodes {
            addresses.replace(pass.view.get::<Node>(id), Some(node));
        }
        for (id, service) in &pass.services {
            addresses.replace(pass.view.get::<Service>(id), Some(service));
        }
        IpPools { addresses, pools: BTreeMap::new() }
    }

    /// Returns whether the network has no allocated addresses.
    pub(crate) fn is_unused(&self, network_id: &Id<Network>) -> bool {
        self.addresses.get(network_id).in_use.is_empty()
    }

    /// Allocates an address for a task or node.
    pub(crate) fn allocate(
        &mut self,
        pass: &mut Pass<'_>,
        network_id: &Id<Network>,
    ) -> Result<String, AllocationError> {
        self.allocate_with(pass, network_id, IpPool::next_from_bottom)
    }

    /// Allocates a virtual IP for a service.
    pub(crate) fn allocate_vip(
        &mut self,
        pass: &mut Pass<'_>,
        network_id: &Id<Network>,
    ) -> Result<String, AllocationError> {
        self.allocate_with(pass, network_id, IpPool::next_from_top)
    }

    /// Allocates a specific address. Fails if it is outside the network's subnets or already in
    /// use.
    pub(crate) fn claim(
        &mut self,
        pass: &Pass<'_>,
        network_id: &Id<Network>,
        address: &str,
    ) -> Result<(), AllocationError> {
        let pool = self.get_or_error(pass, network_id)?;

        let requested = match address.parse::<Ipv4Addr>() {
            Ok(requested) if pool.contains_host(requested) => requested.to_bits(),
            _ => {
                return Err(AllocationError::OutsideSubnets {
                    address: address.to_owned(),
                    network: network_name(pass, network_id),
                });
            }
        };
        if pool.is_used(requested) {
            return Err(AllocationError::AddressInUse {
                address: address.to_owned(),
                network: network_name(pass, network_id),
            });
        }

        adjust_count(&mut Arc::make_mut(&mut pool.usage).in_use, requested, 1);
        Ok(())
    }

    /// Returns the number of services, tasks, nodes and containers that hold an address. A gateway
    /// or other reserved address has one additional user.
    pub(crate) fn count_users(
        &mut self,
        pass: &Pass<'_>,
        network_id: &Id<Network>,
        address: IpAddr,
    ) -> Result<usize, AllocationError> {
        let pool = self.get_or_error(pass, network_id)?;
        let holders = match address {
            IpAddr::V4(ip) => pool.usage.in_use.get(&ip.to_bits()),
            IpAddr::V6(ip) => pool.usage.static_ipv6.get(&ip),
        };

        let mut count = holders.map_or(0, |count| *count as usize);
        if let IpAddr::V4(ip) = address
            && pool.reserved.contains(&ip.to_bits())
        {
            count += 1;
        }
        Ok(count)
    }

    /// Records another user of an address. [`Self::count_users`] must have been called for the
    /// network, because this does nothing unless its pool has been built.
    pub(crate) fn add_user(&mut self, network_id: &Id<Network>, address: IpAddr) {
        let Some(Some(pool)) = self.pools.get_mut(network_id) else { return };
        let usage = Arc::make_mut(&mut pool.usage);
        match address {
            IpAddr::V4(ip) => adjust_count(&mut usage.in_use, ip.to_bits(), 1),
            IpAddr::V6(ip) => adjust_count(&mut usage.static_ipv6, ip, 1),
        }
    }

    /// Releases an address that was allocated in this pass or is no longer needed.
    pub(crate) fn release(&mut self, network_id: &Id<Network>, address: &str) {
        if let Some(Some(pool)) = self.pools.get_mut(network_id)
            && let Ok(address) = address.parse::<Ipv4Addr>().map(u32::from)
        {
            let usage = Arc::make_mut(&mut pool.usage);
            adjust_count(&mut usage.in_use, address, -1);
            adjust_count(&mut usage.released, address, 1);
        }
    }

    /// Returns whether the network has no free addresses.
    pub(crate) fn is_exhausted(&mut self, pass: &Pass<'_>, network_id: &Id<Network>) -> bool {
        self.get(pass, network_id).is_some_and(|pool| pool.free_count() == 0)
    }

    /// Returns the network's pool, or `None` if it has no subnet yet.
    pub(crate) fn get(&mut self, pass: &Pass<'_>, network_id: &Id<Network>) -> Option<&mut IpPool> {
        let pool = self.pools.entry(network_id.to_owned());
        let pool = pool.or_insert_with(|| {
            let network = pass.network(network_id)?;
            let mut pool = IpPool::new(network, self.addresses.get(network_id))?;
            if network.driver().is_lan() {
                // The nodes' own addresses can be inside the subnet of a LAN and must not be
                // allocated.
                pool.reserved.extend(host_addresses(pass).map(u32::from));
            }
            Some(pool)
        });
        pool.as_mut()
    }

    /// Like [`Self::get`], but fails with the reason that the network has no subnet.
    fn get_or_error(
        &mut self,
        pass: &Pass<'_>,
        network_id: &Id<Network>,
    ) -> Result<&mut IpPool, AllocationError> {
        self.get(pass, network_id)
            .ok_or_else(|| no_subnet_error(pass, network_name(pass, network_id)))
    }

    /// Allocates the address returned by `select_address`, expanding an exhausted network if
    /// possible.
    fn allocate_with(
        &mut self,
        pass: &mut Pass<'_>,
        network_id: &Id<Network>,
        select_address: fn(&mut IpPool) -> Option<u32>,
    ) -> Result<String, AllocationError> {
        let pool = self.get_or_error(pass, network_id)?;

        let mut address = select_address(pool);
        if address.is_none()
            && let Some(subnet) = expand_network(pass, network_id)
        {
            pool.add_subnet(subnet);
            address = select_address(pool);
        }
        let address = address.ok_or_else(|| pool.exhausted_error())?;

        adjust_count(&mut Arc::make_mut(&mut pool.usage).in_use, address, 1);
        Ok(Ipv4Addr::from(address).to_string())
    }
}

impl IpPool {
    fn new(network: &Network, usage: Arc<AddressRefs>) -> Option<IpPool> {
        let subnets = network.subnets();
        if subnets.is_empty() {
            return None;
        }

        let ipam = network.spec.as_ref().map_or(&[][..], |s| &s.ipam);
        let ranges: Vec<_> = subnets.iter().map(|subnet| allocatable_range(subnet, ipam)).collect();
        Some(IpPool {
            network_name: network.name().to_owned(),
            auto_expands: can_expand(network),
            subnets,
            ranges,
            reserved: reserved_addresses(network, ipam),
            usage,
            scanned_from_bottom: 0,
            scanned_from_top: 0,
        })
    }

    /// Adds a subnet to the pool.
    fn add_subnet(&mut self, subnet: Ipv4Net) {
        self.subnets.push(subnet);
        self.ranges.push(allocatable_range(&subnet, &[]));
        // Restart the downward scan from the new upper bound.
        self.scanned_from_top = 0;
    }

    /// Returns whether the address is in a subnet, other than as its network or broadcast address.
    fn contains_host(&self, address: Ipv4Addr) -> bool {
        self.subnets.iter().any(|subnet| {
            subnet.contains(&address)
                && address != subnet.network()
                && address != subnet.broadcast()
        })
    }

    fn is_used(&self, address: u32) -> bool {
        self.reserved.contains(&address) || self.usage.in_use.contains_key(&address)
    }

    /// Returns whether the address is neither in use nor recently released.
    fn is_fresh(&self, address: u32) -> bool {
        !self.is_used(address) && !self.usage.released.contains_key(&address)
    }

    /// Returns whether the network gets an additional subnet when it is exhausted.
    pub(crate) fn auto_expands(&self) -> bool {
        self.auto_expands
    }

    /// Returns the total number of allocatable addresses.
    pub(crate) fn size(&self) -> u64 {
        self.ranges.iter().map(range_len).sum()
    }

    /// Returns the number of free addresses.
    pub(crate) fn free_count(&self) -> u64 {
        // An address that is both reserved and in use must be counted only once.
        let live = self.usage.in_use.keys().filter(|address| !self.reserved.contains(address));
        let taken = self.reserved.iter().chain(live);
        let taken_in_range =
            taken.filter(|address| self.ranges.iter().any(|range| range.contains(address)));
        self.size().saturating_sub(taken_in_range.count() as u64)
    }

    /// Returns the lowest fresh address or, if none is left, the lowest recently released one.
    fn next_from_bottom(&mut self) -> Option<u32> {
        while let Some(address) = self.address_at(self.scanned_from_bottom) {
            self.scanned_from_bottom += 1;
            if self.is_fresh(address) {
                return Some(address);
            }
        }

        self.ranges.iter().cloned().flatten().find(|a| !self.is_used(*a))
    }

    /// Returns the highest fresh address or, if none is left, the highest recently released one.
    fn next_from_top(&mut self) -> Option<u32> {
        let size = self.size();
        while self.scanned_from_top < size {
            self.scanned_from_top += 1;
            let address = self.address_at(size - self.scanned_from_top)?;
            if self.is_fresh(address) {
                return Some(address);
            }
        }

        self.ranges.iter().rev().flat_map(|r| r.clone().rev()).find(|a| !self.is_used(*a))
    }

    /// Returns the address at `position` across all ranges.
    fn address_at(&self, mut position: u64) -> Option<u32> {
        for range in &self.ranges {
            if position < range_len(range) {
                return u32::try_from(u64::from(*range.start()) + position).ok();
            }
            position -= range_len(range);
        }
        None
    }

    fn exhausted_error(&self) -> AllocationError {
        let size = self.size();
        AllocationError::NoFreeAddress {
            network: self.network_name.clone(),
            subnets: self.subnets.clone(),
            used: size - self.free_count(),
            size,
            auto_expands: self.auto_expands,
        }
    }
}

/// Returns the allocatable range of a subnet: its host addresses, restricted to the requested IP
/// range if any.
fn allocatable_range(subnet: &Ipv4Net, ipam: &[IpamConfig]) -> RangeInclusive<u32> {
    // The first and last addresses of a subnet are its network and broadcast addresses.
    let requested = ipam.iter().find(|c| c.subnet.parse() == Ok(*subnet));
    let bounds = requested.and_then(|c| c.ip_range.parse::<Ipv4Net>().ok()).unwrap_or(*subnet);

    let first = u32::from(subnet.network()).saturating_add(1).max(bounds.network().into());
    let last = u32::from(subnet.broadcast()).saturating_sub(1).min(bounds.broadcast().into());
    first..=last
}

/// Returns the gateways and reserved addresses. An IPv6 address reserves the IPv4 address embedded
/// in it.
fn reserved_addresses(network: &Network, ipam: &[IpamConfig]) -> HashSet<u32> {
    let gateways = [&network.gateway, &network.gateway6];
    let reserved = ipam.iter().flat_map(|config| config.reserved.values());

    let mut addresses = HashSet::new();
    for text in gateways.into_iter().chain(reserved) {
        let ipv4 = match text.parse::<IpAddr>() {
            Ok(IpAddr::V4(address)) => Some(address),
            Ok(IpAddr::V6(address)) => {
                network.ipv6_subnet().and_then(|net| subnet::embedded_ipv4(net, address))
            }
            Err(_) => None,
        };
        addresses.extend(ipv4.map(Ipv4Addr::to_bits));
    }
    addresses
}

fn range_len(range: &RangeInclusive<u32>) -> u64 {
    (u64::from(*range.end()) + 1).saturating_sub(u64::from(*range.start()))
}

/// Returns the network's name for an error, or its ID if it no longer exists.
pub(crate) fn network_name(pass: &Pass<'_>, network_id: &Id<Network>) -> String {
    pass.network(network_id).map_or(network_id.as_str(), Stored::name).to_owned()
}
