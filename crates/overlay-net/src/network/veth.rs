//! The veth pair that connects a container to a network, including the addresses and routes at both ends.

mod restore;

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::{Ipv4Net, Ipv6Net};
use nix::net::if_::if_nametoindex;
use nix::sys::socket::SockProtocol;

use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;
use crate::kernel::{rps, sysctl};
use crate::naming;
use crate::netlink::link;
use crate::netlink::link::{Batch, Links, Mac, Neighbor, Neighbor6, Route, Route6, Selector, Veth};
use crate::netlink::message::Socket;
use crate::network::LocalEndpointLink;
use crate::record::NetworkRecord;
use crate::table::{Attachment, Ipv6Subnet};

/// A sandbox's attachment to one network.
#[derive(Clone, Debug)]
pub(crate) struct VethLink<'a> {
    pub network: &'a NetworkRecord,
    pub sandbox: &'a str,
    /// Position among the container's interfaces.
    pub position: usize,
    pub attachment: &'a Attachment,
    /// Primary address of the attachment.
    pub address: Ipv4Addr,
    /// Whether the container's default route uses this link.
    pub default_route: bool,
}

impl VethLink<'_> {
    /// Creates the veth pair, replacing any left over from a crash. `outer` is connected to the network's namespace and
    /// `inner` is the sandbox's namespace. Returns the index of the network-side end.
    pub async fn create(&self, outer: &Links, inner: &NetNs) -> Result<u32> {
        let (network, sandbox) = (self.network.clone(), self.sandbox.to_owned());
        let attachment = self.attachment.clone();
        let Self { position, address, default_route, .. } = *self;
        let inner_ns = inner.clone();
        // Run all steps on one thread, because container startup blocks on them.
        let create = move || {
            let (network, sandbox, attachment) = (&network, sandbox.as_str(), &attachment);
            VethLink { network, sandbox, position, attachment, address, default_route }
                .create_in_current_ns(&inner_ns)
        };
        let link = outer.ns().run(create).await??;
        if let Some(subnet) = self.network.ipv6 {
            let address = subnet.derive_address(self.address);
            let mac = self.mac();
            outer.set_routes6(vec![(Ipv6Net::from(address), Route6::Link { link })]).await?;
            outer.set_neighbor6(link, Neighbor6 { address, mac }).await?;
            let eth = naming::eth(self.position);
            self.configure_ipv6(&Links::open(inner).await?, &eth, subnet).await?;
        }
        if !self.attachment.extra.is_empty() {
            self.add_extra_addresses(outer, link, &Links::open(inner).await?).await?;
        }
        Ok(link)
    }

    /// Returns the MAC address of the container-side end.
    fn mac(&self) -> Mac {
        LocalEndpointLink::new(self.attachment, self.address, 0).mac
    }

    /// Adds the secondary addresses and the network's routes to them.
    async fn add_extra_addresses(&self, outer: &Links, link: u32, inner: &Links) -> Result<()> {
        let (eth, mac) = (inner.index(&naming::eth(self.position)).await?, self.mac());
        for address in self.attachment.extra.iter().copied() {
            match address {
                IpAddr::V4(address) => {
                    inner.add_address_by_index(eth, address.into(), 32, true).await?;
                    outer.set_route(Ipv4Net::from(address), Route::Link { link }).await?;
                    outer.set_neighbor(link, Neighbor::Address { address, mac }).await?;
                }
                IpAddr::V6(address) => {
                    inner.add_address_by_index(eth, address.into(), 128, true).await?;
                    outer.set_routes6(vec![(address.into(), Route6::Link { link })]).await?;
                    outer.set_neighbor6(link, Neighbor6 { address, mac }).await?;
                }
            }
        }
        Ok(())
    }

    /// Creates and configures the veth pair. Must be called in the network's namespace, and leaves the calling thread in
    /// the sandbox's namespace.
    fn create_in_current_ns(&self, inner: &NetNs) -> Result<u32> {
        let (name, eth) = (self.name(), naming::eth(self.position));
        let operation =
            || format!("connect sandbox {} to network {}", self.sandbox, self.network.name);
        let outer = Socket::open_in_current_ns(SockProtocol::NetlinkRoute).context(operation)?;
        let mac = self.mac();
        let mtu = self.network.mtu;
        let veth = Veth {
            name: &name,
            mac: Some(naming::ROUTER_MAC),
            controller: None,
            peer: &eth,
            peer_mac: Some(mac),
            peer_ns: inner,
            mtu: Some(mtu),
            gso_max: self.network.encrypted.then(|| swarm_wireguard::max_gso_size(mtu)),
        };
        let add = Batch::default().veth(&veth);
        match add.commit(&outer) {
            Err(error) if error.raw_os_error() == Some(libc::EEXIST) => {
                Batch::default().delete(&name).commit(&outer).context(operation)?;
                add.commit(&outer)
            }
            result => result,
        }
        .context(operation)?;
        let link = if_nametoindex(name.as_str()).context(operation)?;
        let route = [(Ipv4Net::from(self.address), Route::Link { link })];
        let routing = Batch::default().routes(route).neighbor(link, self.address, mac);
        routing.commit(&outer).context(operation)?;
        if !self.network.encrypted {
            rps::enable_link_rfs(&name);
        }
        inner.enter()?;
        self.configure_inner_end(&eth).context(operation)?;
        link::wait_ready_on(&outer, link).context(operation)?;
        Ok(link)
    }

    /// Sets both ends to the network's current MTU.
    pub async fn set_mtu(&self, outer: &Links, inner: &Links) -> Result<()> {
        inner.set_mtu(&naming::eth(self.position), self.network.mtu).await?;
        outer.set_mtu(&self.name(), self.network.mtu).await
    }

    /// Returns whether both ends exist.
    pub async fn exists(&self, outer: &Links, inner: &NetNs) -> Result<bool> {
        let (eth, inner) = (naming::eth(self.position), Links::open(inner).await?);
        Ok(outer.find(&self.name()).await?.is_some() && inner.find(&eth).await?.is_some())
    }

    /// Returns the name of the network-side end.
    pub fn name(&self) -> String {
        naming::veth(&self.network.id, self.sandbox)
    }

    /// Configures the container-side end. All traffic, including traffic for the local subnet, is routed through the
    /// gateway, so no address resolution is needed. Must be called in the sandbox's namespace.
    fn configure_inner_end(&self, eth: &str) -> io::Result<()> {
        let link = if_nametoindex(eth)?;
        let batch = Batch::default().address(link, self.address, self.prefix_len()).up(eth);
        let batch = batch.neighbor(link, self.network.gateway, naming::ROUTER_MAC);
        batch.routes(self.routes(link)).open_and_commit()?;
        if self.network.ingress {
            // Route replies through this link even if the client address overlaps another network of the container.
            let route = Some(self.via_gateway(link));
            link::set_policy_route_in_current_ns(Selector::Source(self.address), route)?;
        }
        Ok(())
    }

    async fn add_address(&self, inner: &Links, link: u32) -> Result<()> {
        inner.add_address_by_index(link, IpAddr::V4(self.address), self.prefix_len(), true).await
    }

    /// Returns the prefix length of the subnet that contains the address.
    fn prefix_len(&self) -> u8 {
        let mut subnets = self.network.subnets();
        let subnet = subnets.find(|s| s.contains(&self.address)).unwrap_or(self.network.subnet);
        subnet.prefix_len()
    }

    fn via_gateway(&self, link: u32) -> Route {
        Route::Via { gateway: self.network.gateway, link }
    }

    /// Returns the container's routes through this link. The gateway route is first because the kernel rejects the
    /// remaining routes without it.
    fn routes(&self, link: u32) -> Vec<(Ipv4Net, Route)> {
        let via_gateway = self.via_gateway(link);
        let mut routes = vec![(Ipv4Net::from(self.network.gateway), Route::Link { link })];
        routes.extend(self.network.subnets().map(|subnet| (subnet.trunc(), via_gateway)));
        if self.default_route {
            routes.push((Ipv4Net::default(), via_gateway));
        }
        routes
    }

    /// Reapplies the container's routes, because the default route may have moved to this link.
    pub async fn set_routes(&self, inner: &Links) -> Result<()> {
        let link = inner.index(&naming::eth(self.position)).await?;
        inner.set_routes(self.routes(link)).await
    }

    /// Configures the IPv6 address and subnet routes of the container-side end. No IPv6 default route is added.
    async fn configure_ipv6(&self, inner: &Links, eth: &str, subnet: Ipv6Subnet) -> Result<()> {
        sysctl::write(inner.ns(), sysctl::sandbox_link_ipv6(eth)).await?;
        let link = inner.index(eth).await?;
        let address = subnet.derive_address(self.address);
        let prefix = subnet.subnet.prefix_len();
        inner.add_address_by_index(link, IpAddr::V6(address), prefix, true).await?;
        let (gateway, mac) = (subnet.gateway, naming::ROUTER_MAC);
        inner.set_neighbor6(link, Neighbor6 { address: gateway, mac }).await?;
        let to_subnet = (subnet.subnet.trunc(), Route6::Via { gateway, link });
        let to_gateway = (Ipv6Net::from(gateway), Route6::Link { link });
        inner.set_routes6(vec![to_gateway, to_subnet]).await?;
        inner.wait_address6(address).await
    }
}
