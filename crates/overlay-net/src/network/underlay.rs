//! MTU discovery for the underlay, the host network that carries tunnel traffic between nodes. Results are cached
//! briefly because every network needs them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use swarm_wireguard::{VXLAN_OVERHEAD, WIREGUARD_OVERHEAD};
use tokio::sync::Mutex;

use crate::error::{NetError, Result};
use crate::netlink::link::{Link, Links};
use crate::table::{NetworkTable, Peer};

/// Lifetime of the cached host links. Shorter than the repair interval.
const CACHE_TTL: Duration = if cfg!(test) { Duration::ZERO } else { Duration::from_secs(3) };
/// MTU assumed for a link without a meaningful limit.
const ETHERNET_MTU: u32 = 1500;
/// Only the loopback interface has a larger MTU, and it cannot reach other nodes.
const LOOPBACK_MTU_THRESHOLD: u32 = 65_000;
/// Minimum container MTU. Every IPv4 host must accept packets of this size.
const MIN_MTU: u32 = 576;

/// Returns the name of the encapsulation between nodes and its overhead in bytes.
pub fn encapsulation(encrypted: bool) -> (&'static str, u32) {
    if encrypted {
        ("VXLAN in WireGuard", VXLAN_OVERHEAD + WIREGUARD_OVERHEAD)
    } else {
        ("VXLAN", VXLAN_OVERHEAD)
    }
}

/// Cached MTU information for the underlay network.
#[derive(Debug)]
pub(crate) struct Underlay {
    cache: Mutex<Cache>,
}

#[derive(Debug)]
struct Cache {
    /// The data-path address.
    address: Ipv4Addr,
    read_at: Option<Instant>,
    links: Vec<Link>,
    /// MTU of the link with the data-path address.
    mtu: u32,
    /// Whether the data-path address has been removed from the host since startup.
    is_address_lost: bool,
    /// Route MTU for each peer.
    route_mtus: BTreeMap<Ipv4Addr, u32>,
}

impl Underlay {
    /// Reads the underlay state. Fails if the data-path address is not assigned to any host link.
    pub async fn open(links: &Links, address: Ipv4Addr) -> Result<Self> {
        let underlay = Self { cache: Mutex::new(Cache::new(address)) };
        underlay.mtu(links).await?;
        Ok(underlay)
    }

    /// Changes the data-path address. Fails if the address is not assigned to any host link.
    pub async fn set_address(&self, links: &Links, address: Ipv4Addr) -> Result<()> {
        let (mut cache, mut new) = (self.cache.lock().await, Cache::new(address));
        self.refresh(links, &mut new).await?;
        *cache = new;
        Ok(())
    }

    /// Returns the MTU of the link with the data-path address.
    pub async fn mtu(&self, links: &Links) -> Result<u32> {
        let mut cache = self.cache.lock().await;
        self.refresh(links, &mut cache).await?;
        Ok(cache.mtu)
    }

    /// Returns whether the data-path address has been removed from the host.
    pub async fn is_address_lost(&self, links: &Links) -> Result<bool> {
        let mut cache = self.cache.lock().await;
        self.refresh(links, &mut cache).await?;
        Ok(cache.is_address_lost)
    }

    /// Returns the container MTU for a network: the requested value, or the largest value that fits the routes to all
    /// peers. Fails if the network is new and the requested value is too large.
    pub async fn container_mtu(
        &self,
        links: &Links,
        table: &NetworkTable,
        is_new: bool,
    ) -> Result<u32> {
        let mut cache = self.cache.lock().await;
        self.refresh(links, &mut cache).await?;
        if table.vni == 0 {
            return Ok(table.mtu.unwrap_or(cache.mtu));
        }
        let (mut path_mtu, mut bottleneck) = (cache.mtu, None);
        for peer in &table.peers {
            let mtu = route_mtu(links, &mut cache, peer).await?;
            if mtu < path_mtu {
                (path_mtu, bottleneck) = (mtu, Some(peer.underlay));
            }
        }
        let (encapsulation, overhead) = encapsulation(table.encrypted);
        let max_mtu = path_mtu.saturating_sub(overhead).max(MIN_MTU);
        match table.mtu {
            Some(requested) if requested > max_mtu && is_new => {
                let name = &table.name;
                let destination =
                    bottleneck.map_or_else(String::new, |bottleneck| format!(" to {bottleneck}"));
                Err(NetError::Invalid(format!(
                    "invalid mtu {requested} for network {name}: the underlay MTU{destination} \
                     is {path_mtu} bytes and {encapsulation} uses {overhead}, so the maximum is \
                     {max_mtu}"
                )))
            }
            requested => Ok(requested.unwrap_or(max_mtu)),
        }
    }

    async fn refresh(&self, links: &Links, cache: &mut Cache) -> Result<()> {
        if cache.read_at.is_some_and(|at| at.elapsed() < CACHE_TTL) {
            return Ok(());
        }
        let host_links = links.list().await?;
        let match_address =
            |(index, address): (u32, Ipv4Addr)| (address == cache.address).then_some(index);
        let index = links.addresses().await?.into_iter().find_map(match_address);
        let mtu = match (index.and_then(|index| link_mtu(&host_links, index)), cache.read_at) {
            (Some(mtu), _) => mtu,
            // The address was removed but may return shortly, so keep the last known MTU.
            (None, Some(_)) => cache.mtu,
            (None, None) => {
                let address = cache.address;
                let message = format!(
                    "data-path address {address} is not assigned to any interface on this host"
                );
                return Err(NetError::Invalid(message));
            }
        };
        *cache = Cache {
            address: cache.address,
            read_at: Some(Instant::now()),
            links: host_links,
            mtu,
            is_address_lost: index.is_none(),
            route_mtus: BTreeMap::new(),
        };
        Ok(())
    }
}

impl Cache {
    fn new(address: Ipv4Addr) -> Self {
        let (links, route_mtus) = (Vec::new(), BTreeMap::new());
        Self { address, read_at: None, links, mtu: 0, is_address_lost: false, route_mtus }
    }
}

/// Returns the smaller of the route MTU to the peer and the peer's link MTU.
async fn route_mtu(links: &Links, cache: &mut Cache, peer: &Peer) -> Result<u32> {
    let IpAddr::V4(to) = peer.underlay else { return Ok(cache.mtu) };
    let mtu = match cache.route_mtus.get(&to) {
        Some(mtu) => *mtu,
        None => {
            // Ignore the route MTU of a peer that is currently unreachable.
            let mtu = links.lookup_route(to).await.map_or(cache.mtu, |route| {
                let link_limit = link_mtu(&cache.links, route.link).unwrap_or(cache.mtu);
                route.mtu.unwrap_or(link_limit).min(link_limit)
            });
            cache.route_mtus.insert(to, mtu);
            mtu
        }
    };
    Ok(peer.mtu.map_or(mtu, |peer_mtu| peer_mtu.min(mtu)))
}

fn link_mtu(links: &[Link], index: u32) -> Option<u32> {
    let link = links.iter().find(|link| link.index == index)?;
    Some(if link.mtu < LOOPBACK_MTU_THRESHOLD { link.mtu } else { ETHERNET_MTU })
}
