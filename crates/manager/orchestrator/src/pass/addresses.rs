//! Index of used addresses by network. `cache` maintains it across passes, and clones are
//! copy-on-write.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Network, Node, Service, Task};

/// Used addresses by network ID.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AddressIndex(BTreeMap<IdBuf<Network>, Arc<AddressRefs>>);

/// Reference counts of one network's addresses. IPv4 addresses are keyed by their integer value.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AddressRefs {
    /// Addresses of nodes, services and tasks that have not terminated.
    pub(crate) in_use: HashMap<u32, u32>,
    /// Addresses of terminated tasks that are retained as history.
    pub(crate) released: HashMap<u32, u32>,
    /// Static IPv6 addresses of services and of tasks that have not terminated.
    pub(crate) static_ipv6: HashMap<Ipv6Addr, u32>,
}

/// An address that an object refers to.
#[derive(PartialEq)]
pub(crate) struct AddressUse<'a> {
    network_id: &'a Id<Network>,
    /// Empty if no address has been allocated.
    address: &'a str,
    /// Whether the owner is a terminated task, which keeps the address only as history.
    is_released: bool,
}

impl<'a> AddressUse<'a> {
    fn active(network_id: &'a Id<Network>, address: &'a str) -> Self {
        Self { network_id, address, is_released: false }
    }
}

/// An object that holds network addresses.
pub(crate) trait AddressOwner {
    fn addresses(&self) -> impl Iterator<Item = AddressUse<'_>>;
}

impl AddressOwner for Task {
    /// Includes the service's virtual IPs, which remain reserved until the task stops even if the
    /// service is removed.
    fn addresses(&self) -> impl Iterator<Item = AddressUse<'_>> {
        let is_released = self.is_terminal();
        let attached = self.networks.iter().map(|a| (a.network_id(), &a.address));
        let vips = self.endpoint.iter().flat_map(|e| &e.virtual_ips);
        let configs = self.spec.iter().flat_map(|spec| &spec.networks);
        let ipv6 = configs.filter(|c| !c.ipv6_address.is_empty() && self.occupies_node());

        let all = attached
            .chain(vips.map(|vip| (vip.network_id(), &vip.address)))
            .chain(ipv6.map(|config| (config.network_id(), &config.ipv6_address)));
        all.map(move |(network_id, address)| AddressUse { network_id, address, is_released })
    }
}

impl AddressOwner for Node {
    fn addresses(&self) -> impl Iterator<Item = AddressUse<'_>> {
        let attached = self.attachments.iter().map(|a| (a.network_id(), &a.address));
        let containers = self.container_attachments.iter().map(|a| (a.network_id(), &a.address));
        attached
            .chain(containers)
            .map(|(network_id, address)| AddressUse::active(network_id, address))
    }
}

impl AddressOwner for Service {
    /// Includes the static addresses, which are reserved even while the service has no task.
    fn addresses(&self) -> impl Iterator<Item = AddressUse<'_>> {
        let vips = self.endpoint.iter().flat_map(|e| &e.virtual_ips);
        let configs = self.networks().iter().filter(|config| config.has_static_address());
        let reserved = configs
            .flat_map(|c| [(c.network_id(), &c.ipv4_address), (c.network_id(), &c.ipv6_address)]);
        let all = vips.map(|vip| (vip.network_id(), &vip.address)).chain(reserved);
        all.map(|(network_id, address)| AddressUse::active(network_id, address))
    }
}

impl AddressIndex {
    /// Updates the index for a changed object.
    pub(crate) fn replace<H: AddressOwner>(&mut self, old: Option<&H>, new: Option<&H>) {
        // Most changes do not affect addresses.
        if let (Some(old), Some(new)) = (old, new)
            && old.addresses().eq(new.addresses())
        {
            return;
        }

        for usage in old.into_iter().flat_map(AddressOwner::addresses) {
            self.adjust(&usage, -1);
        }
        for usage in new.into_iter().flat_map(AddressOwner::addresses) {
            self.adjust(&usage, 1);
        }
    }

    /// Adds `delta` to the reference count of an address.
    fn adjust(&mut self, usage: &AddressUse<'_>, delta: i32) {
        let Ok(address) = usage.address.parse::<IpAddr>() else { return };

        let refs = Arc::make_mut(self.0.entry(usage.network_id.to_owned()).or_default());
        match address {
            IpAddr::V4(ip) if usage.is_released => {
                adjust_count(&mut refs.released, ip.to_bits(), delta)
            }
            IpAddr::V4(ip) => adjust_count(&mut refs.in_use, ip.to_bits(), delta),
            IpAddr::V6(ip) => adjust_count(&mut refs.static_ipv6, ip, delta),
        }

        if refs.in_use.is_empty() && refs.released.is_empty() && refs.static_ipv6.is_empty() {
            self.0.remove(usage.network_id);
        }
    }

    pub(crate) fn get(&self, network_id: &Id<Network>) -> Arc<AddressRefs> {
        self.0.get(network_id).cloned().unwrap_or_default()
    }
}

/// Adjusts a reference count and removes the entry when it reaches zero.
pub(crate) fn adjust_count<A: Copy + Eq + Hash>(
    counts: &mut HashMap<A, u32>,
    address: A,
    delta: i32,
) {
    let count = counts.entry(address).or_default();
    *count = count.saturating_add_signed(delta);
    if *count == 0 {
        counts.remove(&address);
    }
}
