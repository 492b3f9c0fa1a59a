//! Subnet and address allocation for labs. Performs no I/O.

use std::hash::Hasher;
use std::net::{Ipv4Addr, Ipv6Addr};

use fnv::FnvHasher;
use ipnet::Ipv4Net;

use crate::error::LabError;

/// Start of 198.18.0.0/15, which is reserved for network testing (RFC 2544) and is not used for
/// cluster subnets.
const FIRST_SUBNET: u32 = u32::from_be_bytes([198, 18, 0, 0]);

/// Number of /24 subnets in the range.
const SUBNET_COUNT: u32 = 512;

/// Number of addresses in a /24 subnet.
const SUBNET_SIZE: u32 = 256;
/// Last octet of the first manager and first worker addresses. The machine uses 1.
const FIRST_MANAGER_OCTET: u8 = 11;
const FIRST_WORKER_OCTET: u8 = 101;

/// Maximum number of managers and workers per subnet.
pub(crate) const MAX_MANAGERS: u8 = FIRST_WORKER_OCTET - FIRST_MANAGER_OCTET;
pub(crate) const MAX_WORKERS: u8 = 254 - FIRST_WORKER_OCTET;

/// Selects a subnet that does not overlap `used`, or returns `None` if all are in use. The search
/// starts at an offset derived from `seed`, so a recreated lab usually gets the same subnet.
pub(crate) fn choose(seed: u64, used: &[Ipv4Net]) -> Option<Ipv4Net> {
    let start = u32::try_from(seed % u64::from(SUBNET_COUNT)).unwrap_or(0);
    (0..SUBNET_COUNT)
        .map(|step| FIRST_SUBNET + (start + step) % SUBNET_COUNT * SUBNET_SIZE)
        .map(|base| Ipv4Net::new_assert(Ipv4Addr::from(base), 24))
        .find(|subnet| !used.iter().any(|other| overlaps(subnet, other)))
}

/// Returns the error for the case that [`choose`] finds no subnet.
pub(crate) fn exhausted() -> LabError {
    LabError::Invalid("no free subnet available in 198.18.0.0/15: remove an existing lab".into())
}

/// Returns whether two networks overlap.
pub(crate) fn overlaps(a: &Ipv4Net, b: &Ipv4Net) -> bool {
    a.contains(b) || b.contains(a)
}

/// Returns the machine's address on the bridge.
pub(crate) fn machine_address(subnet: &Ipv4Net) -> Ipv4Addr {
    nth_address(subnet, 1)
}

/// Returns the address of the manager at the zero-based `index`, which must be less than
/// [`MAX_MANAGERS`].
pub(crate) fn manager_address(subnet: &Ipv4Net, index: u8) -> Ipv4Addr {
    nth_address(subnet, FIRST_MANAGER_OCTET + index)
}

/// Returns the address of the worker at the zero-based `index`, which must be less than
/// [`MAX_WORKERS`].
pub(crate) fn worker_address(subnet: &Ipv4Net, index: u8) -> Ipv4Addr {
    nth_address(subnet, FIRST_WORKER_OCTET + index)
}

/// Returns the address of the host that runs a cloned disk.
pub(crate) fn clone_address(subnet: &Ipv4Net) -> Ipv4Addr {
    nth_address(subnet, FIRST_MANAGER_OCTET - 1)
}

/// Returns an address that no host has.
pub(crate) fn unused_gateway(subnet: &Ipv4Net) -> Ipv4Addr {
    nth_address(subnet, 254)
}

/// Returns the router's address in a private subnet.
pub(crate) fn router_address(private: &Ipv4Net) -> Ipv4Addr {
    nth_address(private, 1)
}

/// Returns the addresses of the hosts in a private subnet, in the order of their assignment.
pub(crate) fn private_addresses(private: Ipv4Net) -> impl Iterator<Item = Ipv4Addr> {
    (10..=254).map(move |last_octet| nth_address(&private, last_octet))
}

/// Returns the unique local IPv6 address that corresponds to an address in a lab subnet. Each lab
/// has its own /64.
pub(crate) fn to_ipv6(address: Ipv4Addr) -> Ipv6Addr {
    let [_, second, third, last] = address.octets();
    Ipv6Addr::new(0xfd6c, 0x6162, second.into(), third.into(), 0, 0, 0, last.into())
}

/// Returns the range of valid host addresses.
pub(crate) fn host_range(subnet: &Ipv4Net) -> std::ops::RangeInclusive<Ipv4Addr> {
    nth_address(subnet, FIRST_MANAGER_OCTET)..=nth_address(subnet, 253)
}

fn nth_address(subnet: &Ipv4Net, last_octet: u8) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(subnet.network()) + u32::from(last_octet))
}

/// Computes a hash that is stable across versions.
pub(crate) fn stable_hash(text: &str) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(text.as_bytes());
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn net(text: &str) -> Ipv4Net {
        text.parse().unwrap()
    }

    #[test]
    fn skips_subnets_that_overlap_routes() {
        assert_eq!(choose(0, &[]), Some(net("198.18.0.0/24")));
        assert_eq!(choose(511, &[]), Some(net("198.19.255.0/24")));
        assert_eq!(choose(0, &[net("198.18.0.7/32")]), Some(net("198.18.1.0/24")));
        assert_eq!(choose(0, &[net("198.18.0.0/16")]), Some(net("198.19.0.0/24")));
        assert_eq!(choose(511, &[net("198.19.255.0/24")]), Some(net("198.18.0.0/24")));
        assert_eq!(choose(3, &[net("198.18.0.0/15")]), None);
    }

    #[test]
    fn address_ranges_do_not_overlap() {
        let subnet = net("198.18.4.0/24");
        assert_eq!(machine_address(&subnet), Ipv4Addr::new(198, 18, 4, 1));
        assert_eq!(manager_address(&subnet, MAX_MANAGERS - 1), Ipv4Addr::new(198, 18, 4, 100));
        assert_eq!(worker_address(&subnet, 0), Ipv4Addr::new(198, 18, 4, 101));
        assert_eq!(worker_address(&subnet, MAX_WORKERS - 1), Ipv4Addr::new(198, 18, 4, 253));
    }
}
