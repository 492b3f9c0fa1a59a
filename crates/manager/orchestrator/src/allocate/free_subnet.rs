//! Search for free subnets. A subnet is free if it overlaps no allocated or requested subnet and no
//! host route on any node. Containers could not reach destinations shadowed by their own subnet.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use swarm_api::network::subnet::is_catch_all;
use swarm_api::{Network, Node};

use super::address_pool::host_addresses;
use crate::pass::Pass;

/// Maximum number of routes listed in a warning.
const MAX_LISTED_ROUTES: usize = 3;

/// Address ranges that no new subnet may overlap.
pub(crate) struct UsedRanges {
    /// Ranges that a new subnet must not overlap.
    excluded: Vec<Ipv4Net>,
    /// A pool within one of these ranges is allocated from its top, where real hosts are least
    /// likely to be. They are routed on some host, but excluding them would leave no subnets.
    allocate_from_top: Vec<Ipv4Net>,
}

impl UsedRanges {
    /// Collects the subnets of all networks, the node addresses and the host routes.
    pub fn new(pass: &Pass<'_>) -> Self {
        // A catch-all route covers an entire private range, as the route of a VPN often does.
        let routes = pass.all_nodes().flat_map(host_routes);
        let (catch_all_routes, routes): (Vec<_>, Vec<_>) = routes.partition(is_catch_all);
        let excluded = claimed_ranges(pass).chain(routes).collect();
        Self { excluded, allocate_from_top: catch_all_routes }
    }

    /// Like [`Self::new`], but allows subnets that overlap host routes and allocates them from the
    /// top of `pools`. Needed if a VPN covers the pools with a few smaller routes.
    pub fn ignoring_routes(pass: &Pass<'_>, pools: &[Ipv4Net]) -> Self {
        Self { excluded: claimed_ranges(pass).collect(), allocate_from_top: pools.to_vec() }
    }

    /// Returns the pool's lowest free subnet with the given prefix length, or the highest if the
    /// pool is allocated from its top.
    pub fn find_free(&self, pool: Ipv4Net, prefix_len: u8) -> Option<Ipv4Net> {
        let prefix_len = prefix_len.max(pool.prefix_len());
        let index_ranges = used_index_ranges(pool, prefix_len, &self.excluded);
        let count = subnet_count(pool, prefix_len);

        let index = if self.allocate_from_top.iter().any(|range| range.contains(&pool)) {
            highest_free_index(&index_ranges, count)?
        } else {
            lowest_free_index(&index_ranges, count)?
        };

        let subnet_size = 1_u64 << (32 - prefix_len);
        let address = u64::from(pool.network().to_bits()) + index * subnet_size;
        Ipv4Net::new(Ipv4Addr::from_bits(u32::try_from(address).ok()?), prefix_len).ok()
    }

    /// Returns the number of free subnets with the given prefix length.
    pub fn count_free(&self, pool: Ipv4Net, prefix_len: u8) -> u64 {
        let index_ranges = used_index_ranges(pool, prefix_len, &self.excluded);
        let used: u64 = index_ranges.iter().map(|(first, last)| last - first + 1).sum();
        subnet_count(pool, prefix_len) - used
    }
}

/// Returns the allocated and requested subnets of all networks, and the node addresses.
fn claimed_ranges(pass: &Pass<'_>) -> impl Iterator<Item = Ipv4Net> {
    // A requested subnet is reserved even before it is allocated.
    let networks = pass.networks_with_removed().flat_map(Network::claimed_subnets);
    networks.chain(host_addresses(pass).map(Ipv4Net::from))
}

/// Returns the number of subnets with the given prefix length in `pool`.
pub(crate) fn subnet_count(pool: Ipv4Net, prefix_len: u8) -> u64 {
    1 << (prefix_len - pool.prefix_len())
}

/// Returns the host routes and local subnets reported by the node.
pub fn host_routes(node: &Node) -> impl Iterator<Item = Ipv4Net> {
    let routes = node.description.iter().flat_map(|description| &description.host_routes);
    routes.filter_map(|text| text.parse().ok())
}

/// Lists the host routes that overlap the pools, such as `10.9.0.0/17 by node w1`.
pub(crate) fn describe_overlapping_routes(pass: &Pass<'_>, pools: &[Ipv4Net]) -> String {
    let mut all = Vec::new();
    for node in pass.all_nodes() {
        for route in host_routes(node) {
            let overlaps = pools.iter().any(|pool| pool.contains(&route) || route.contains(pool));
            if overlaps && !is_catch_all(&route) {
                all.push(format!("{route} by node {}", node.hostname()));
            }
        }
    }

    let listed = all[..all.len().min(MAX_LISTED_ROUTES)].join(", ");
    match all.len().saturating_sub(MAX_LISTED_ROUTES) {
        0 => listed,
        count => format!("{listed} and {count} more"),
    }
}

/// Divides `pool` into subnets of `prefix_len`, indexed from 0, and returns the indexes of those
/// that overlap `used`. The result consists of sorted, merged and inclusive `(first, last)` ranges.
fn used_index_ranges(pool: Ipv4Net, prefix_len: u8, used: &[Ipv4Net]) -> Vec<(u64, u64)> {
    let index = |address: Ipv4Addr| {
        u64::from(address.to_bits() - pool.network().to_bits()) >> (32 - prefix_len)
    };

    let mut overlapping: Vec<(u64, u64)> = Vec::new();
    for net in used {
        if pool.contains(net) {
            overlapping.push((index(net.network()), index(net.broadcast())));
        } else if net.contains(&pool) {
            overlapping.push((0, index(pool.broadcast())));
        }
    }
    overlapping.sort_unstable();

    let mut index_ranges: Vec<(u64, u64)> = Vec::new();
    for (first, last) in overlapping {
        match index_ranges.last_mut() {
            Some((_, end)) if first <= *end + 1 => *end = last.max(*end),
            _ => index_ranges.push((first, last)),
        }
    }
    index_ranges
}

fn lowest_free_index(index_ranges: &[(u64, u64)], count: u64) -> Option<u64> {
    // Adjacent ranges were merged, so the index after a range is always free.
    let next = match index_ranges.first() {
        Some((0, last)) => last + 1,
        _ => 0,
    };
    (next < count).then_some(next)
}

fn highest_free_index(index_ranges: &[(u64, u64)], count: u64) -> Option<u64> {
    // If the last used range reaches the top of the pool, the free subnets end where it begins.
    let end = match index_ranges.last() {
        Some((first, last)) if last + 1 == count => *first,
        _ => count,
    };
    end.checked_sub(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn net(text: &str) -> Ipv4Net {
        text.parse().unwrap()
    }

    fn used(subnets: &[&str], catch_alls: &[&str]) -> UsedRanges {
        let nets = |texts: &[&str]| texts.iter().map(|text| net(text)).collect();
        UsedRanges { excluded: nets(subnets), allocate_from_top: nets(catch_alls) }
    }

    #[test]
    fn counts_each_overlapped_subnet_once() {
        let count_free = |subnets: &[&str]| used(subnets, &[]).count_free(net("10.9.0.0/16"), 20);
        assert_eq!(count_free(&[]), 16);
        assert_eq!(count_free(&["10.9.0.0/20", "10.9.1.0/24", "10.9.16.7/32"]), 14);
        assert_eq!(count_free(&["10.9.0.0/18", "10.9.32.0/20", "192.168.0.0/24"]), 12);
        assert_eq!(count_free(&["10.0.0.0/8"]), 0);
    }

    #[test]
    fn allocates_lowest_or_highest_with_catch_all_route() {
        let all = ["10.0.0.0/24", "10.0.1.128/25", "10.0.3.0/24", "10.255.255.7/32"];
        let first = |used: &UsedRanges, prefix_len| used.find_free(net("10.0.0.0/8"), prefix_len);
        let few = used(&all, &[]);
        assert_eq!(first(&few, 24), Some(net("10.0.2.0/24")));
        assert_eq!(first(&few, 23), Some(net("10.0.4.0/23")));
        assert_eq!(first(&few, 4), None, "subnet cannot be larger than the pool");
        let vpn = used(&all, &["10.0.0.0/8"]);
        assert_eq!(first(&vpn, 24), Some(net("10.255.254.0/24")));
        assert_eq!(first(&used(&["10.0.0.0/9", "10.128.0.0/9"], &[]), 24), None);
    }
}
