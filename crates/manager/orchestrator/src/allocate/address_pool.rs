//! Address pools for subnet allocation, and the host addresses that subnets must exclude.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net};
use swarm_api::service::defaults;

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
    let mut pools = Vec::new();
    for pool in configured_pools(pass) {
        if let IpNet::V4(pool) = pool {
            pools.push(pool);
        }
    }
    if pools.is_empty() {
        pools.extend(defaults::ADDRESS_POOL.parse::<Ipv4Net>());
    }

    let subnet_size = pass.view.cluster().map_or(0, |cluster| cluster.subnet_size);
    // An unset size is 0. A prefix longer than 30 bits would leave no host addresses.
    let prefix_len = match u8::try_from(subnet_size) {
        Ok(prefix_len @ 1..=30) => prefix_len,
        _ => DEFAULT_PREFIX_LEN,
    };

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
    let address = match text.parse::<IpAddr>() {
        Ok(address) => address,
        Err(_) => text.parse::<SocketAddr>().ok()?.ip(),
    };
    match address {
        IpAddr::V4(addr) => Some(addr),
        IpAddr::V6(_) => None,
    }
}
