//! IPv6 subnet allocation. Each IPv6-enabled network without an explicit subnet gets a /64 from the
//! cluster's pool.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

use ipnet::{IpNet, Ipv6Net};
use swarm_api::id::Id;
use swarm_api::{Network, id};

use super::address_pool::configured_pools;
use crate::pass::Pass;

/// Prefix length of allocated subnets.
pub(crate) const PREFIX_LEN: u8 = 64;

/// Returns the requested subnet and gateway, defaulting to a free subnet from the pool and its
/// first address.
pub(crate) fn select_subnet(pass: &Pass<'_>, network: &Network) -> Option<(Ipv6Net, Ipv6Addr)> {
    let ipam = network.spec.as_ref().map_or(&[][..], |s| &s.ipam);
    for config in ipam {
        if let Ok(subnet) = config.subnet.parse::<Ipv6Net>() {
            return Some((subnet, config.gateway.parse().unwrap_or(first_host(subnet))));
        }
    }

    let subnet = find_free(pass, network.id())?;
    Some((subnet, first_host(subnet)))
}

fn first_host(subnet: Ipv6Net) -> Ipv6Addr {
    Ipv6Addr::from_bits(subnet.network().to_bits() | 1)
}

/// Returns the configured IPv6 pool, or a unique local prefix (RFC 4193) derived from the random
/// cluster ID.
pub(crate) fn ipv6_pool(pass: &Pass<'_>) -> Ipv6Net {
    let configured = configured_pools(pass).into_iter().find_map(|pool| match pool {
        IpNet::V6(pool) => Some(pool),
        IpNet::V4(_) => None,
    });
    configured.unwrap_or_else(|| ula_pool(pass.view.cluster().map_or("", |c| &c.id)))
}

/// Returns a /48 in `fd00::/8` whose 40-bit global ID is a hash of the cluster ID.
fn ula_pool(cluster_id: &str) -> Ipv6Net {
    // RFC 4193: the byte `fd`, the global ID, and 80 bits for the subnet and the interface.
    let global_id = u128::from(hash(cluster_id) >> (64 - 40));
    Ipv6Net::new_assert(Ipv6Addr::from_bits((0xfd << 120) | (global_id << 80)), 48)
}

/// Returns the first free subnet, probing linearly from a hash of the network ID.
fn find_free(pass: &Pass<'_>, network_id: &Id<Network>) -> Option<Ipv6Net> {
    let pool = ipv6_pool(pass);
    let used: BTreeSet<Ipv6Net> = pass.all_networks().filter_map(claimed_subnet).collect();
    let count = subnet_count(pool);
    let start = hash(network_id) % count;

    // With N subnets in use, one of any N + 1 candidates is free.
    let attempts = count.min(used.len() as u64 + 1);
    let mut candidates = (0..attempts).map(|n| nth_subnet(pool, (start + n) % count));
    candidates.find(|net| !used.iter().any(|other| other.contains(net) || net.contains(other)))
}

/// Returns the number of subnets in `pool`, capped at 2^63 so that it fits in a `u64`.
pub(crate) fn subnet_count(pool: Ipv6Net) -> u64 {
    1_u64 << PREFIX_LEN.saturating_sub(pool.prefix_len()).min(63)
}

fn nth_subnet(pool: Ipv6Net, n: u64) -> Ipv6Net {
    let address = pool.network().to_bits() | (u128::from(n) << (128 - PREFIX_LEN));
    Ipv6Net::new_assert(Ipv6Addr::from_bits(address), PREFIX_LEN)
}

/// Returns the network's allocated or requested IPv6 subnet.
pub(crate) fn claimed_subnet(network: &Network) -> Option<Ipv6Net> {
    let ipam = network.spec.as_ref().map_or(&[][..], |s| &s.ipam);
    network.ipv6_subnet().or_else(|| ipam.iter().find_map(|c| c.subnet.parse().ok()))
}

/// Hashes `text`, mixing the better-distributed low bits into the high bits.
fn hash(text: &str) -> u64 {
    let hash = id::stable_hash(text);
    hash ^ (hash << 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_get_distinct_ula_pools() {
        let (one, two) = (ula_pool("abc"), ula_pool("abd"));
        assert_ne!(one, two);
        assert!(one.to_string().starts_with("fd") && one.prefix_len() == 48, "{one}");
        assert_eq!(subnet_count(one), 1 << 16);
        assert!(one.contains(&nth_subnet(one, 0xffff)));
    }
}
