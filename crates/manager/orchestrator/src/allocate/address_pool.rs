//! Address pools for subnet allocation, and the host addresses that subnets must exclude.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net};
use swarm_api::defaults;

use crate::pass::Pass;

/// Default prefix length of allocated subnets (254 addresses each). Matches Docker.
const DEFAULT_PREFIX_LEN: u8 = 24;

/// Returns the address pools configured for the cluster.
pub(crate) fn configured_pools(pass: &Pass<'_>) -> Vec<IpNet> {
    let configured = pass.view.cluster().map_or(&[][..], |c| &c.default_addr_pool);
    configured.iter().filter_map(|pool| pool.parse().ok()).collect()
}

/// Returns the IPv4 pools and the prefix length of their subnets.
pub(crate) fn ipv4_pools(pass: &Pass<'_>) -> (Vec<Ipv4Net>, u8) {
    let configured = configured_pools(pass).into_iter();
    let mut pools: Vec<Ipv4Net> = configured
        .filter_map(|pool| match pool {
            IpNet::V4(pool) => Some(pool),
            IpNet::V6(_) => None,
        })
        .collect();
    if pools.is_empty() {
        pools.extend(defaults::ADDRESS_POOL.parse::<Ipv4Net>());
    }
    let prefix_len = pass.view.cluster().map_or(0, |c| c.subnet_size);
    let prefix_len = u8::try_from(prefix_len)
        .ok()
        .filter(|s| (1..=30).contains(s))
        .unwrap_or(DEFAULT_PREFIX_LEN);
    (pools, prefix_len)
}

/// Returns the IPv4 addresses of all nodes.
pub(crate) fn host_addresses(pass: &Pass<'_>) -> impl Iterator<Item = Ipv4Addr> {
    let hosts = pass.all_nodes().flat_map(|n| {
        let status_addr = n.status.as_ref().map(|s| s.addr.as_str());
        let data_path_addr = n.description.as_ref().map(|d| d.data_path_addr.as_str());
        [status_addr, data_path_addr]
    });
    hosts.flatten().filter_map(parse_ipv4)
}

/// Parses an IPv4 address with an optional port.
fn parse_ipv4(text: &str) -> Option<Ipv4Addr> {
    let bare = text.parse::<IpAddr>().ok();
    match bare.or_else(|| text.parse::<SocketAddr>().ok().map(|a| a.ip()))? {
        IpAddr::V4(addr) => Some(addr),
        IpAddr::V6(_) => None,
    }
}
