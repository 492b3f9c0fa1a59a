//! Host configuration that networks depend on or must not conflict with: the data-path address and
//! routes.
//!
//! If a network overlaps a subnet that the host has a route to, its containers cannot reach that
//! subnet. Default routes and routes created by this crate are ignored.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ipnet::Ipv4Net;

use super::{NodeNet, State};
use crate::error::{Context, Result};
use crate::naming::UPLINK_PREFIX;
use crate::netlink::link::HostRoute;
use crate::netlink::watch::Groups;
use crate::netlink::{address, link};
use crate::{host_alias, uplink};

/// Lifetime of the cached routes, unless the kernel notifies a change.
const MAX_ROUTES_AGE: Duration = Duration::from_secs(60);
/// Maximum number of reported subnets. The managers store this list for every node.
const MAX_REPORTED_SUBNETS: usize = 256;
/// Maximum number of reported addresses. Every node receives this list of every other.
const MAX_REPORTED_ADDRESSES: usize = 64;
/// Routes with a shorter prefix are treated as default routes, because VPNs often split the default
/// route in two.
const MIN_PREFIX_LEN: u8 = 8;
/// Prefix lengths used to aggregate subnets if there are too many, tried in order. There are only
/// 256 subnets of length 8, so the result never exceeds [`MAX_REPORTED_SUBNETS`].
const AGGREGATE_PREFIX_LENS: [u8; 5] = [24, 20, 16, 12, MIN_PREFIX_LEN];
/// Loopback, link-local and multicast ranges, which are only meaningful on the host or its links.
const LOCAL_RANGES: [Ipv4Net; 3] = [
    uplink::LOOPBACK,
    Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 3),
];

impl NodeNet {
    /// Returns the subnets that the host has routes to, sorted and non-overlapping. More than 256
    /// subnets are aggregated into fewer, larger ones.
    pub async fn host_routes(&self) -> Result<Vec<Ipv4Net>> {
        // The netlink connection is shared, and the kernel serves only one dump request at a time
        // on it.
        let mut state = self.inner.state.lock().await;
        self.cached_routes(&mut state).await
    }

    async fn cached_routes(&self, state: &mut State) -> Result<Vec<Ipv4Net>> {
        let (watch, subnets) = &mut state.host_routes;
        if !watch.is_current(MAX_ROUTES_AGE) {
            watch.begin_read(self.inner.host.links.ns(), Groups::HOST).await?;
            *subnets = self.read_routes().await?;
            watch.finish_read();
        }
        Ok(subnets.clone())
    }

    async fn read_routes(&self) -> Result<Vec<Ipv4Net>> {
        let links = &self.inner.host.links;
        let uplinks: BTreeSet<u32> = links
            .list()
            .await?
            .into_iter()
            .filter(|link| link.name.starts_with(UPLINK_PREFIX))
            .map(|link| link.index)
            .collect();

        let routes = links.ns().run(link::list_host_routes).await?;
        let mut routes = routes.context(|| "list host routes".to_owned())?;
        routes.retain(|route| route.link.is_none_or(|link| !uplinks.contains(&link)));
        Ok(summarize_routes(routes.into_iter()))
    }

    /// Returns the first 64 addresses at which other machines may connect to the host, in order.
    /// IPv6 privacy addresses are omitted, because they change often and cannot be guessed.
    pub async fn interface_addresses(&self) -> Result<Vec<IpAddr>> {
        let listed = self.inner.host.links.ns().run(address::list).await?;

        let mut addresses = BTreeSet::new();
        for entry in listed.context(|| "list host addresses".to_owned())? {
            if entry.is_stable && is_routable(entry.address) {
                addresses.insert(entry.address);
            }
        }
        Ok(addresses.into_iter().take(MAX_REPORTED_ADDRESSES).collect())
    }

    /// Returns the address that the network's containers use to reach the host.
    pub async fn host_address(&self, network_id: &str) -> Result<Ipv4Addr> {
        let state = self.inner.state.lock().await;
        let record = &state.network(network_id)?.record;
        Ok(if record.has_host_alias { host_alias::ADDRESS } else { uplink::host_end(record.slot) })
    }

    /// Makes the host reachable at 172.17.0.1 from the networks that are applied from now on, for as
    /// long as no other machine can have that address.
    pub async fn enable_host_alias(&self) {
        self.inner.state.lock().await.is_host_alias_enabled = true;
    }

    /// Returns 172.17.0.1 if the containers of a network that is applied now reach the host there.
    pub async fn host_alias(&self) -> Result<Option<Ipv4Addr>> {
        let mut state = self.inner.state.lock().await;
        Ok(self.can_use_host_alias(&mut state).await?.then_some(host_alias::ADDRESS))
    }

    pub(super) async fn can_use_host_alias(&self, state: &mut State) -> Result<bool> {
        if !state.is_host_alias_enabled {
            return Ok(false);
        }
        let routes = self.cached_routes(state).await?;
        host_alias::is_available(&self.inner.host.links, &routes).await
    }

    /// Returns the data-path address if it is no longer assigned to the host.
    pub async fn lost_data_path_address(&self) -> Result<Option<IpAddr>> {
        let _guard = self.inner.state.lock().await;
        let host = &self.inner.host;
        let is_lost = self.inner.underlay.is_address_lost(&host.links).await?;
        Ok(if is_lost { Some(host.endpoint().address) } else { None })
    }
}

/// Like [`NodeNet::host_routes`], without opening the data plane. Includes the routes to existing
/// node-local networks.
pub async fn read_host_routes() -> Result<Vec<Ipv4Net>> {
    let routes = tokio::task::spawn_blocking(link::list_host_routes).await?;
    Ok(summarize_routes(routes.context(|| "list host routes".to_owned())?.into_iter()))
}

fn is_routable(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => !LOCAL_RANGES.iter().any(|local| local.contains(&address)),
        IpAddr::V6(address) => {
            !address.is_loopback() && !address.is_unicast_link_local() && !uplink::is_own6(address)
        }
    }
}

fn summarize_routes(routes: impl Iterator<Item = HostRoute>) -> Vec<Ipv4Net> {
    let relevant = routes.map(|route| route.to.trunc()).filter(is_relevant).collect();
    let mut subnets = outermost_subnets(relevant);

    for length in AGGREGATE_PREFIX_LENS {
        if subnets.len() <= MAX_REPORTED_SUBNETS {
            break;
        }
        subnets = outermost_subnets(subnets.into_iter().map(|net| widen(net, length)).collect());
    }
    subnets
}

fn is_relevant(net: &Ipv4Net) -> bool {
    net.prefix_len() >= MIN_PREFIX_LEN && !LOCAL_RANGES.iter().any(|local| local.contains(net))
}

/// Shortens the prefix of `net` to at most `max_len` bits.
fn widen(net: Ipv4Net, max_len: u8) -> Ipv4Net {
    let length = max_len.min(net.prefix_len());
    Ipv4Net::new(net.network(), length).map_or(net, |wider| wider.trunc())
}

/// Returns the subnets that are not contained in another subnet.
fn outermost_subnets(nets: BTreeSet<Ipv4Net>) -> Vec<Ipv4Net> {
    let mut result: Vec<Ipv4Net> = Vec::new();
    // The set is sorted by address and then prefix length, so a subnet follows the one that
    // contains it.
    for net in nets {
        let is_contained = result.last().is_some_and(|last| last.contains(&net));
        if !is_contained {
            result.push(net);
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summarize(cidrs: &[&str]) -> Vec<String> {
        let route = |cidr: &&str| HostRoute { to: cidr.parse().unwrap(), link: Some(2) };
        summarize_routes(cidrs.iter().map(route)).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn ignores_default_and_local_routes() {
        let destinations = [
            "0.0.0.0/0",
            "0.0.0.0/1",
            "128.0.0.0/1",
            "127.0.0.0/8",
            "169.254.3.0/24",
            "224.0.0.0/4",
            "10.0.0.0/8",
            "172.17.0.0/16",
            "192.0.2.0/24",
            "192.0.2.7/32",
        ];
        assert_eq!(summarize(&destinations), ["10.0.0.0/8", "172.17.0.0/16", "192.0.2.0/24"]);
    }

    #[test]
    fn aggregates_large_route_tables() {
        let routes = (0..200_000_u32).map(|n| {
            let to = Ipv4Net::new(Ipv4Addr::from_bits(0x0b00_0000 + n * 0x1000), 28).unwrap();
            HostRoute { to, link: None }
        });
        let host_routes: Vec<HostRoute> = routes.collect();
        let subnets = summarize_routes(host_routes.iter().copied());
        assert!(subnets.len() <= MAX_REPORTED_SUBNETS, "{}", subnets.len());
        assert!(
            host_routes
                .iter()
                .step_by(97)
                .all(|route| subnets.iter().any(|net| net.contains(&route.to)))
        );
        assert!(!subnets.iter().any(|net| net.contains(&Ipv4Addr::new(10, 0, 0, 1))));
    }
}
