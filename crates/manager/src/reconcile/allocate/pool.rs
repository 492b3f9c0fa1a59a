//! Free addresses per network, as one pass sees them: tasks and nodes count up from the bottom of the ranges, virtual
//! addresses of services down from the top.

use std::collections::{BTreeMap, HashSet};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::sync::Arc;

use ipnet::Ipv4Net;
use swarm_api::{Driver, IpamConfig, Network, Node, Service, Task, subnet};

use super::address_pool::host_addresses;
use super::subnet::{can_expand, expand, no_subnet_message};
use crate::reconcile::pass::Pass;
use crate::reconcile::pass::addresses::{AddressRefs, Addresses, adjust_count};

/// The free addresses of networks, each looked at when it is first needed.
pub(crate) struct Pools {
    addresses: Addresses,
    pools: BTreeMap<String, Option<Pool>>,
}

pub(crate) struct Pool {
    name: String,
    /// It would have got another subnet, had there been one.
    auto_expands: bool,
    subnets: Vec<Ipv4Net>,
    ranges: Vec<RangeInclusive<u32>>,
    /// Gateways and the like, which nobody gets.
    reserved: HashSet<u32>,
    /// Remembered ones are taken only when nothing else is free, since names and connections that point there may linger.
    usage: Arc<AddressRefs>,
    /// How many addresses were looked at from below, and from above.
    low: u64,
    high: u64,
}

impl Pools {
    pub(crate) fn new(pass: &Pass<'_>) -> Pools {
        let mut addresses = pass.cache.addresses().clone();
        for (id, task) in &pass.tasks {
            addresses.replace(pass.view.get::<Task>(id), task.as_ref());
        }
        for (id, node) in &pass.nodes {
            addresses.replace(pass.view.get::<Node>(id), Some(node));
        }
        for (id, service) in &pass.services {
            addresses.replace(pass.view.get::<Service>(id), Some(service));
        }
        Pools { addresses, pools: BTreeMap::new() }
    }

    /// Whether nobody has an address in the network.
    pub(crate) fn is_unused(&self, network_id: &str) -> bool {
        self.addresses.get(network_id).live.is_empty()
    }

    /// An address for a task or a node; if there is none, why.
    pub(crate) fn allocate(
        &mut self,
        pass: &mut Pass<'_>,
        network_id: &str,
    ) -> Result<String, String> {
        self.allocate_with(pass, network_id, Pool::lowest)
    }

    /// An address for a service; if there is none, why.
    pub(crate) fn allocate_vip(
        &mut self,
        pass: &mut Pass<'_>,
        network_id: &str,
    ) -> Result<String, String> {
        self.allocate_with(pass, network_id, Pool::highest)
    }

    /// Takes this address; if it cannot be had, why.
    pub(crate) fn claim(
        &mut self,
        pass: &Pass<'_>,
        network_id: &str,
        address: &str,
    ) -> Result<(), String> {
        let name = || pass.network(network_id).map_or(network_id, |n| network_name(n)).to_owned();
        let Some(pool) = self.get(pass, network_id) else {
            return Err(no_subnet_message(pass, &name()));
        };
        let in_subnet = |requested: &Ipv4Addr| {
            let is_host =
                |net: &Ipv4Net| *requested != net.network() && *requested != net.broadcast();
            pool.subnets.iter().any(|subnet| subnet.contains(requested) && is_host(subnet))
        };
        let Some(requested) = address.parse::<Ipv4Addr>().ok().filter(in_subnet).map(u32::from)
        else {
            return Err(format!("address {address} is in no subnet of network {}", name()));
        };
        if pool.is_used(requested) {
            return Err(format!("address {address} of network {} is already in use", name()));
        }
        adjust_count(&mut Arc::make_mut(&mut pool.usage).live, requested, 1);
        Ok(())
    }

    /// Gives back what was taken in this pass, or is not needed any more.
    pub(crate) fn release(&mut self, network_id: &str, address: &str) {
        if let Some(Some(pool)) = self.pools.get_mut(network_id)
            && let Ok(address) = address.parse::<Ipv4Addr>().map(u32::from)
        {
            let usage = Arc::make_mut(&mut pool.usage);
            adjust_count(&mut usage.live, address, -1);
            adjust_count(&mut usage.released, address, 1);
        }
    }

    /// Whether every address of the network is held.
    pub(crate) fn is_full(&mut self, pass: &Pass<'_>, network_id: &str) -> bool {
        self.get(pass, network_id).is_some_and(|pool| pool.available() == 0)
    }

    /// The network's pool; `None` while it has no subnet.
    pub(crate) fn get(&mut self, pass: &Pass<'_>, network_id: &str) -> Option<&mut Pool> {
        let pool = self.pools.entry(network_id.to_owned());
        let pool = pool.or_insert_with(|| {
            let network = pass.network(network_id)?;
            let mut pool = Pool::new(network, self.addresses.get(network_id))?;
            if network.driver() == Driver::Macvlan {
                // The hosts are in such a network themselves.
                pool.reserved.extend(host_addresses(pass).map(u32::from));
            }
            Some(pool)
        });
        pool.as_mut()
    }

    /// A full network grows, if it may.
    fn allocate_with(
        &mut self,
        pass: &mut Pass<'_>,
        network_id: &str,
        choose: fn(&mut Pool) -> Option<u32>,
    ) -> Result<String, String> {
        let name = || pass.network(network_id).map_or(network_id, |n| network_name(n)).to_owned();
        let Some(pool) = self.get(pass, network_id) else {
            return Err(no_subnet_message(pass, &name()));
        };
        let address = match choose(pool) {
            Some(address) => Some(address),
            None => expand(pass, network_id).and_then(|subnet| {
                pool.extend(subnet);
                choose(pool)
            }),
        };
        let address = address.ok_or_else(|| pool.exhausted_message())?;
        adjust_count(&mut Arc::make_mut(&mut pool.usage).live, address, 1);
        Ok(Ipv4Addr::from(address).to_string())
    }
}

impl Pool {
    fn new(network: &Network, usage: Arc<AddressRefs>) -> Option<Pool> {
        let subnets = network.subnets();
        if subnets.is_empty() {
            return None;
        }
        let ipam = network.spec.as_ref().map_or(&[][..], |s| &s.ipam);
        let ranges: Vec<_> = subnets.iter().map(|subnet| range(subnet, ipam)).collect();
        Some(Pool {
            name: network_name(network).to_owned(),
            auto_expands: can_expand(network),
            subnets,
            ranges,
            reserved: reserved_addresses(network, ipam),
            usage,
            low: 0,
            high: 0,
        })
    }

    /// The network has this subnet too.
    fn extend(&mut self, subnet: Ipv4Net) {
        self.subnets.push(subnet);
        self.ranges.push(range(&subnet, &[]));
        // There is a new upper end.
        self.high = 0;
    }

    fn is_used(&self, address: u32) -> bool {
        self.reserved.contains(&address) || self.usage.live.contains_key(&address)
    }

    /// Held by nobody, now or lately.
    fn is_fresh(&self, address: u32) -> bool {
        !self.is_used(address) && !self.usage.released.contains_key(&address)
    }

    /// Whether the network gets another subnet when it is full.
    pub(crate) fn auto_expands(&self) -> bool {
        self.auto_expands
    }

    /// How many addresses can be given out at all.
    pub(crate) fn size(&self) -> u64 {
        self.ranges.iter().map(range_len).sum()
    }

    /// How many of them nobody holds.
    pub(crate) fn available(&self) -> u64 {
        let live = self.usage.live.keys().filter(|address| !self.reserved.contains(address));
        let inside = |address: &&u32| self.ranges.iter().any(|range| range.contains(address));
        self.size().saturating_sub(self.reserved.iter().chain(live).filter(inside).count() as u64)
    }

    fn lowest(&mut self) -> Option<u32> {
        while let Some(address) = self.nth(self.low) {
            self.low += 1;
            if self.is_fresh(address) {
                return Some(address);
            }
        }
        self.ranges.iter().cloned().flatten().find(|a| !self.is_used(*a))
    }

    fn highest(&mut self) -> Option<u32> {
        let size = self.size();
        while self.high < size {
            self.high += 1;
            let address = self.nth(size - self.high)?;
            if self.is_fresh(address) {
                return Some(address);
            }
        }
        self.ranges.iter().rev().flat_map(|r| r.clone().rev()).find(|a| !self.is_used(*a))
    }

    /// The n-th address.
    fn nth(&self, mut position: u64) -> Option<u32> {
        for range in &self.ranges {
            if position < range_len(range) {
                return u32::try_from(u64::from(*range.start()) + position).ok();
            }
            position -= range_len(range);
        }
        None
    }

    fn exhausted_message(&self) -> String {
        let subnets: Vec<String> = self.subnets.iter().map(ToString::to_string).collect();
        let (name, size) = (&self.name, self.size());
        let detail = if self.auto_expands { ", and no subnet is free for it to grow" } else { "" };
        format!(
            "no address is free in network {name} ({}, {} of {size} in use){detail}: grow it with \
             'swarmctl network update --add-subnet CIDR {name}', or remove services or tasks from \
             it",
            subnets.join(", "),
            size - self.available()
        )
    }
}

/// What can be given out of a subnet: all but its first and last address, or the range that was asked for.
fn range(subnet: &Ipv4Net, ipam: &[IpamConfig]) -> RangeInclusive<u32> {
    let requested = ipam.iter().find(|c| c.subnet.parse() == Ok(*subnet));
    let bounds = requested.and_then(|c| c.ip_range.parse::<Ipv4Net>().ok()).unwrap_or(*subnet);
    let first = u32::from(subnet.network()).saturating_add(1).max(bounds.network().into());
    let last = u32::from(subnet.broadcast()).saturating_sub(1).min(bounds.broadcast().into());
    first..=last
}

/// Gateways and reserved addresses; an IPv6 one stands for the IPv4 address that it carries.
fn reserved_addresses(network: &Network, ipam: &[IpamConfig]) -> HashSet<u32> {
    let gateways = [&network.gateway, &network.gateway6];
    let reserved = ipam.iter().flat_map(|config| config.reserved.values());
    let all = gateways.into_iter().chain(reserved).filter_map(|text| text.parse::<IpAddr>().ok());
    all.filter_map(|address| match address {
        IpAddr::V4(address) => Some(address.to_bits()),
        IpAddr::V6(address) => {
            Some(subnet::embedded_ipv4(network.ipv6_subnet()?, address)?.to_bits())
        }
    })
    .collect()
}

fn range_len(range: &RangeInclusive<u32>) -> u64 {
    (u64::from(*range.end()) + 1).saturating_sub(u64::from(*range.start()))
}

fn network_name(network: &Network) -> &str {
    swarm_api::object::Stored::name(network)
}
