//! MTU discovery for the underlay, the host network that carries tunnel traffic between nodes, and
//! for the path to external networks. Results are cached until the host changes, because every
//! network needs them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use swarm_wireguard::{IPV6_OVERHEAD, VXLAN_OVERHEAD, WIREGUARD_OVERHEAD};
use tokio::sync::Mutex;

use crate::error::{Context, NetError, Result};
use crate::netfilter::filter::verdict::Interface;
use crate::netlink::address;
use crate::netlink::link::{Link, Links};
use crate::netlink::watch::{Groups, Watch};
use crate::table::{NetworkTable, Peer};

/// Lifetime of the cache, unless the kernel notifies a change earlier. The cache must expire,
/// because the kernel sends no notification when it learns a path MTU.
const CACHE_TTL: Duration = Duration::from_secs(30);
/// MTU assumed for a link without a meaningful limit.
const ETHERNET_MTU: u32 = 1500;
/// Only the loopback interface has an MTU of this size or more. It cannot reach other nodes, so
/// [`ETHERNET_MTU`] is assumed for it.
const LOOPBACK_MTU_THRESHOLD: u32 = 65_000;
/// Minimum container MTU. Every IPv4 host must accept packets of this size.
const MIN_MTU: u32 = 576;
/// The kernel disables IPv6 on a link with a smaller MTU.
const MIN_IPV6_MTU: u32 = 1280;
/// Addresses whose routes stand for the path to external networks (RFC 5737). No packets are sent
/// to them. A route lookup follows policy routing rules and split default routes, which VPNs use.
const EXTERNAL_ADDRESSES: [Ipv4Addr; 2] =
    [Ipv4Addr::new(198, 51, 100, 1), Ipv4Addr::new(203, 0, 113, 1)];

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

/// The host interfaces that container and cluster traffic passes through.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostInterfaces {
    /// The interface with the data-path address, unless it is a loopback address.
    pub data_path: Option<Interface>,
    /// The interface of the route to external networks.
    pub egress: Option<Interface>,
}

#[derive(Debug)]
struct Cache {
    /// The data-path address.
    address: IpAddr,
    watch: Watch,
    links: Vec<Link>,
    /// MTU of the link with the data-path address, or 0 before the first read.
    mtu: u32,
    /// Whether the data-path address is missing from the host.
    is_address_lost: bool,
    /// Route MTU for each peer.
    route_mtus: BTreeMap<Ipv4Addr, u32>,
    /// MTU of the route to external networks, if there is one.
    egress_mtu: Option<u32>,
    interfaces: HostInterfaces,
}

impl Underlay {
    /// Reads the underlay state.
    pub async fn open(links: &Links, address: IpAddr) -> Result<Self> {
        let underlay = Self { cache: Mutex::new(Cache::new(address)) };
        underlay.mtu(links).await?;
        Ok(underlay)
    }

    /// Changes the data-path address.
    pub async fn set_address(&self, links: &Links, address: IpAddr) -> Result<()> {
        let mut cache = self.cache.lock().await;
        let mut new = Cache::new(address);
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

    pub async fn interfaces(&self, links: &Links) -> Result<HostInterfaces> {
        let mut cache = self.cache.lock().await;
        self.refresh(links, &mut cache).await?;
        Ok(cache.interfaces.clone())
    }

    /// Returns the link with the data-path address, unless it is a loopback address.
    pub async fn data_path_link(&self, links: &Links) -> Result<Option<Link>> {
        let mut cache = self.cache.lock().await;
        self.refresh(links, &mut cache).await?;
        let index = cache.interfaces.data_path.as_ref().map(|interface| interface.index);
        Ok(cache.links.iter().find(|link| Some(link.index) == index).cloned())
    }

    /// Returns the MTU of the path to external networks if it is below `mtu`, the network's MTU,
    /// and must therefore limit the containers. There is no limit for a network that has an
    /// explicit MTU or is internal. Nor is there one for an overlay network with jumbo frames,
    /// which keeps them for the traffic between its containers and relies on MSS clamping for
    /// external traffic.
    pub async fn egress_limit(&self, table: &NetworkTable, mtu: u32) -> Option<u32> {
        let is_jumbo_overlay = table.vni != 0 && mtu > ETHERNET_MTU;
        if table.mtu.is_some() || table.internal || is_jumbo_overlay {
            return None;
        }

        let minimum = if table.ipv6.is_some() { MIN_IPV6_MTU } else { MIN_MTU };
        let limit = self.cache.lock().await.egress_mtu?.max(minimum);
        if limit < mtu { Some(limit) } else { None }
    }

    /// Returns the container MTU for a network: the requested value, or the largest value that fits
    /// the routes to all peers. Fails if the network is new and the requested value is too large.
    pub async fn container_mtu(
        &self,
        links: &Links,
        table: &NetworkTable,
        is_new: bool,
    ) -> Result<u32> {
        let mut cache = self.cache.lock().await;
        self.refresh(links, &mut cache).await?;
        // A node-local network has no encapsulation and no peers.
        if table.vni == 0 {
            return Ok(table.mtu.unwrap_or(cache.mtu));
        }

        read_route_mtus(links, &mut cache, &table.peers).await?;
        let mut path_mtu = cache.mtu;
        let mut bottleneck = None;
        for peer in &table.peers {
            let mtu = route_mtu(&cache, peer);
            if mtu < path_mtu {
                path_mtu = mtu;
                bottleneck = Some(peer.underlay);
            }
        }

        let (encapsulation, mut overhead) = encapsulation(table.encrypted);
        let uses_ipv6 =
            cache.address.is_ipv6() || table.peers.iter().any(|peer| peer.underlay.is_ipv6());
        if table.encrypted && uses_ipv6 {
            overhead += IPV6_OVERHEAD;
        }

        let max_mtu = path_mtu.saturating_sub(overhead).max(MIN_MTU);
        match table.mtu {
            Some(requested) if requested > max_mtu && is_new => {
                let name = &table.name;
                let destination = match bottleneck {
                    Some(address) => format!(" to {address}"),
                    None => String::new(),
                };
                Err(NetError::Invalid(format!(
                    "invalid mtu {requested} for network {name}: the underlay MTU{destination} \
                     is {path_mtu} bytes and {encapsulation} uses {overhead}, so the maximum is \
                     {max_mtu}"
                )))
            }
            requested => Ok(requested.unwrap_or(max_mtu)),
        }
    }

    /// Reads the host's links and routes again, unless the cache is current.
    async fn refresh(&self, links: &Links, cache: &mut Cache) -> Result<()> {
        if cache.watch.is_current(CACHE_TTL) {
            return Ok(());
        }

        let groups = if cache.address.is_ipv6() { Groups::HOST_AND_IPV6 } else { Groups::HOST };
        cache.watch.begin_read(links.ns(), groups).await?;
        let host_links = links.list().await?;
        let addresses = links.ns().run(address::list).await?;
        let addresses = addresses.context(|| "list addresses".to_owned())?;
        let index =
            addresses.iter().find(|entry| entry.address == cache.address).map(|entry| entry.link);
        let egress = egress_route(links, &host_links).await;

        let mtu = match index.and_then(|index| link_mtu(&host_links, index)) {
            Some(mtu) => mtu,
            // The address was removed but may return shortly, so keep the last known MTU.
            None if cache.mtu > 0 => cache.mtu,
            // The daemon must start without its address, so that `doctor` can report that.
            None => egress.map_or(ETHERNET_MTU, |(mtu, _)| mtu),
        };

        let data_path = match index {
            Some(index) if !cache.address.is_loopback() => find_interface(&host_links, index),
            _ => None,
        };
        let interfaces = HostInterfaces {
            data_path,
            egress: egress.and_then(|(_, index)| find_interface(&host_links, index)),
        };

        *cache = Cache {
            address: cache.address,
            watch: std::mem::take(&mut cache.watch),
            links: host_links,
            mtu,
            is_address_lost: index.is_none(),
            route_mtus: BTreeMap::new(),
            egress_mtu: egress.map(|(mtu, _)| mtu),
            interfaces,
        };
        cache.watch.finish_read();
        Ok(())
    }
}

impl Cache {
    fn new(address: IpAddr) -> Self {
        Self {
            address,
            watch: Watch::default(),
            links: Vec::new(),
            mtu: 0,
            is_address_lost: false,
            route_mtus: BTreeMap::new(),
            egress_mtu: None,
            interfaces: HostInterfaces::default(),
        }
    }
}

/// Returns the MTU and the link index of the narrowest route to external networks.
async fn egress_route(links: &Links, host_links: &[Link]) -> Option<(u32, u32)> {
    let mut routes = Vec::new();
    for address in EXTERNAL_ADDRESSES {
        if let Ok(route) = links.lookup_route(address).await
            && let Some(limit) = link_mtu(host_links, route.link)
        {
            routes.push((route.mtu.unwrap_or(limit).min(limit), route.link));
        }
    }
    routes.into_iter().min()
}

/// Looks up the routes to the peers that are not cached yet.
async fn read_route_mtus(links: &Links, cache: &mut Cache, peers: &[Peer]) -> Result<()> {
    let mut addresses = Vec::new();
    for peer in peers {
        if let IpAddr::V4(to) = peer.underlay
            && !cache.route_mtus.contains_key(&to)
        {
            addresses.push(to);
        }
    }
    if addresses.is_empty() {
        return Ok(());
    }

    for (to, route) in links.lookup_routes(addresses).await? {
        let mtu = match route {
            Some(route) => {
                let link_limit = link_mtu(&cache.links, route.link).unwrap_or(cache.mtu);
                route.mtu.unwrap_or(link_limit).min(link_limit)
            }
            // A peer that is currently unreachable does not limit the MTU.
            None => cache.mtu,
        };
        cache.route_mtus.insert(to, mtu);
    }
    Ok(())
}

/// Returns the smaller of the route MTU to the peer and the peer's link MTU.
fn route_mtu(cache: &Cache, peer: &Peer) -> u32 {
    let mtu = match peer.underlay {
        IpAddr::V4(to) => cache.route_mtus.get(&to).copied().unwrap_or(cache.mtu),
        IpAddr::V6(_) => cache.mtu,
    };
    peer.mtu.map_or(mtu, |peer_mtu| peer_mtu.min(mtu))
}

fn find_interface(links: &[Link], index: u32) -> Option<Interface> {
    let link = links.iter().find(|link| link.index == index)?;
    Some(Interface { name: link.name.clone(), index })
}

fn link_mtu(links: &[Link], index: u32) -> Option<u32> {
    let link = links.iter().find(|link| link.index == index)?;
    Some(if link.mtu < LOOPBACK_MTU_THRESHOLD { link.mtu } else { ETHERNET_MTU })
}
