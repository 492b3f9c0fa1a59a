//! Manages the links, addresses and routes of a network namespace over a netlink connection opened
//! in that namespace. All operations are idempotent.

mod batch;
mod dump;
mod ipv6;
mod lan;
mod namespace;
mod neighbor;
mod policy_route;
mod route;
mod route_lookup;

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, AddressScope};
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVeth, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage, State,
};
use rtnetlink::{
    AddressMessageBuilder, Handle, LinkBridge, LinkMessageBuilder, LinkUnspec, LinkVeth, LinkVxlan,
};

pub(crate) use self::batch::Batch;
pub(crate) use self::dump::dump_in_current_ns;
pub(crate) use self::ipv6::{Neighbor6, Route6};
pub(crate) use self::namespace::{NamespaceState, wait_ready_blocking};
pub(crate) use self::neighbor::Neighbor;
pub(crate) use self::policy_route::{PolicyRoutes, Selector, set_policy_route_in_current_ns};
pub(crate) use self::route::{HostRoute, Route, list_host_routes};
use crate::error::{Context, NetError, Result};
use crate::kernel::netns::NetNs;

/// Maximum length of a link name, in bytes.
pub const NAME_MAX: usize = 15;

/// Maximum number of link readiness polls (2 s in total). The kernel's link watcher normally runs
/// immediately, but can be delayed under heavy load.
const READY_MAX_ATTEMPTS: u32 = 2000;
const READY_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Prefix lengths that cover a single address.
const IPV4_HOST_PREFIX_LEN: u8 = 32;
const IPV6_HOST_PREFIX_LEN: u8 = 128;

/// Alias of the parent interfaces that this crate creates.
const MANAGED_ALIAS: &str = "managed by swarmd";

/// A MAC address.
pub type Mac = [u8; 6];

/// Netlink handle for a network namespace. Cheap to clone and usable from any task.
#[derive(Clone, Debug)]
pub struct Links {
    handle: Handle,
    ns: NetNs,
}

/// A network interface as reported by the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// Interface index within the namespace.
    pub index: u32,
    /// Interface name, unique within the namespace.
    pub name: String,
    /// MTU in bytes.
    pub mtu: u32,
    /// MAC address, if the link has a 6-byte hardware address.
    pub mac: Option<Mac>,
    /// Whether the link is administratively up.
    pub up: bool,
    /// Whether the link is operationally up and can carry packets.
    pub ready: bool,
    /// VXLAN configuration, if the link is a VXLAN device.
    pub(crate) vxlan: Option<Vxlan>,
    pub(crate) is_tap: bool,
    pub(crate) is_bridge: bool,
    /// Whether the link is of a kind that ends on this host: veth, TAP or dummy.
    pub(crate) is_host_only: bool,
    /// Index of the bridge or bond that the link is a port of.
    pub(crate) controller: Option<u32>,
    /// Whether this crate created the link as the parent of a LAN network.
    pub(crate) is_managed: bool,
}

/// Configuration of a veth pair. The local end is created in the [`Links`] namespace and the peer
/// in `peer_ns`.
#[derive(Clone, Debug)]
pub struct Veth<'a> {
    /// Name of the local end.
    pub name: &'a str,
    /// MAC address of the local end. Assigned by the kernel if `None`.
    pub mac: Option<Mac>,
    /// Index of the bridge to attach the local end to.
    pub bridge: Option<u32>,
    /// Name of the peer.
    pub peer: &'a str,
    /// MAC address of the peer.
    pub peer_mac: Option<Mac>,
    /// Namespace to create the peer in.
    pub peer_ns: &'a NetNs,
    /// MTU of both ends, in bytes. Defaults to 1500.
    pub mtu: Option<u32>,
    /// Maximum GSO packet size of the peer (`gso_max_size`), in bytes. Defaults to 65,536.
    pub gso_max_size: Option<u32>,
}

/// VXLAN device configuration. The device's UDP socket is bound in the [`Links`] namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Vxlan {
    pub vni: u32,
    pub local: Option<Ipv4Addr>,
    pub port: u16,
    pub learning: bool,
}

impl Links {
    /// Opens a netlink connection in `ns`. Must be called from a tokio runtime, which drives the
    /// connection.
    pub async fn open(ns: &NetNs) -> Result<Self> {
        let runtime = tokio::runtime::Handle::current();
        let connect = ns.run(move || {
            let _entered = runtime.enter();
            let (connection, handle, _) = rtnetlink::new_connection()?;
            // The task exits when the last handle is dropped.
            runtime.spawn(connection);
            std::io::Result::Ok(handle)
        });

        let handle = connect.await?.context(|| "open netlink socket".to_owned())?;
        Ok(Self { handle, ns: ns.clone() })
    }

    /// Returns the namespace of this connection.
    pub fn ns(&self) -> &NetNs {
        &self.ns
    }

    /// Returns the link with the given name, or `None` if it does not exist.
    pub async fn find(&self, name: &str) -> Result<Option<Link>> {
        let mut stream = self.handle.link().dump().match_name(name).execute();
        let next = stream.try_next().await.context(|| format!("look up link {name}"));
        match next {
            Ok(link) => Ok(link.map(Link::from_message)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lists all links in the namespace.
    pub async fn list(&self) -> Result<Vec<Link>> {
        let messages: Vec<LinkMessage> = self.dump(libc::AF_UNSPEC).await?;
        Ok(messages.into_iter().map(Link::from_message).collect())
    }

    /// Brings a link up.
    pub async fn set_up(&self, name: &str) -> Result<()> {
        self.modify(LinkUnspec::new_with_name(name).up().build(), || format!("set {name} up")).await
    }

    /// Sets a link down, which also removes its routes.
    pub(crate) async fn set_down(&self, name: &str) -> Result<()> {
        let message = LinkUnspec::new_with_name(name).down().build();
        self.modify(message, || format!("set {name} down")).await
    }

    /// Sets the MTU of a link.
    pub(crate) async fn set_mtu(&self, name: &str, mtu: u32) -> Result<()> {
        let message = LinkUnspec::new_with_name(name).mtu(mtu).build();
        self.modify(message, || format!("set MTU of {name} to {mtu}")).await
    }

    /// Adds an alternative name to a link.
    pub(crate) async fn add_alt_name(&self, name: &str, alt_name: &str) -> Result<()> {
        let index = self.index(name).await?;
        let request = self.handle.link().property_add_altname(index, [alt_name]);
        request.execute().await.context(|| format!("add interface name {alt_name}"))
    }

    /// Sets the MAC address and MTU of a link and brings it up.
    pub(crate) async fn configure(&self, name: &str, mac: Mac, mtu: u32) -> Result<()> {
        let message =
            with_mac_and_mtu(LinkUnspec::new_with_name(name), Some(mac), Some(mtu)).up().build();
        self.modify(message, || format!("configure link {name}")).await
    }

    /// Waits until a link is operationally up. A veth end that was brought up before its peer drops
    /// packets until the kernel's link watcher has run.
    pub async fn wait_ready(&self, name: &str) -> Result<()> {
        for _ in 0..READY_MAX_ATTEMPTS {
            if self.find(name).await?.is_some_and(|link| link.ready) {
                return Ok(());
            }
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
        Err(NetError::kernel(format!("wait for carrier on link {name}"), nix::Error::ETIMEDOUT))
    }

    /// Creates a bridge, brings it up and returns its index.
    pub async fn add_bridge(&self, name: &str) -> Result<u32> {
        validate_name(name)?;
        let request = self.add(LinkBridge::new(name).up().build(), || format!("add bridge {name}"));
        match request.await {
            Err(error) if error.is_already_exists() => self.set_up(name).await?,
            other => other?,
        }
        self.index(name).await
    }

    /// Creates a veth pair, replacing any existing link with the local end's name. Returns the
    /// index of the local end.
    ///
    /// Only the local end is brought up, because the kernel cannot bring up the peer before the
    /// pair is complete. The caller must bring the peer up in its namespace and then call
    /// [`Links::wait_ready`] for the local end. Otherwise the first packets are dropped.
    pub async fn add_veth(&self, veth: &Veth<'_>) -> Result<u32> {
        validate_name(veth.name)?;
        validate_name(veth.peer)?;

        let operation = || format!("add link {} with peer {}", veth.name, veth.peer);
        match self.add(veth.message(), operation).await {
            Err(error) if error.is_already_exists() => {
                self.delete(veth.name).await?;
                self.add(veth.message(), operation).await?;
            }
            other => other?,
        }
        self.index(veth.name).await
    }

    /// Creates a VXLAN device in the `target` namespace. Fails if the name already exists in
    /// `target`, or if the VNI is already in use on the same port in this namespace.
    pub(crate) async fn add_vxlan(
        &self,
        name: &str,
        vxlan: &Vxlan,
        mac_and_mtu: (Mac, u32),
        target: &NetNs,
    ) -> Result<()> {
        let (mac, mtu) = mac_and_mtu;
        let mut message = LinkVxlan::new(name, vxlan.vni).port(vxlan.port).learning(vxlan.learning);
        if let Some(local) = vxlan.local {
            message = message.local(local);
        }
        let message = message.address(mac.to_vec()).mtu(mtu).up().setns_by_fd(target.raw_fd());

        let operation = || format!("add link {name} for VNI {} on port {}", vxlan.vni, vxlan.port);
        self.add(message.build(), operation).await
    }

    /// Deletes a link if it exists. The system call blocks for about 40 ms, so it runs on its own
    /// thread and socket.
    pub async fn delete(&self, name: &str) -> Result<()> {
        let Some(link) = self.find(name).await? else { return Ok(()) };
        let batch = Batch::default().delete_by_index(link.index);
        let result = self.ns.run(move || batch.open_and_commit()).await?;
        match result.context(|| format!("delete link {name}")) {
            Err(error) if error.is_not_found() => Ok(()),
            other => other,
        }
    }

    /// Adds an address to a link unless it is already assigned.
    pub async fn add_address(&self, name: &str, address: IpAddr, prefix_len: u8) -> Result<()> {
        let index = self.index(name).await?;
        let request = self.handle.address().replace_ip(index, address, prefix_len);
        request.execute().await.context(|| format!("add address {address}/{prefix_len}"))
    }

    /// Adds an address with a prefix of /32 or /128 to a link, without a route.
    pub(crate) async fn add_host_address(&self, index: u32, address: IpAddr) -> Result<()> {
        let prefix_len =
            if address.is_ipv4() { IPV4_HOST_PREFIX_LEN } else { IPV6_HOST_PREFIX_LEN };
        self.add_address_without_route(index, address, prefix_len).await
    }

    /// Like [`Links::add_address`], but takes a link index, and the kernel does not add a route to
    /// the address's subnet.
    pub(crate) async fn add_address_without_route(
        &self,
        index: u32,
        address: IpAddr,
        prefix_len: u8,
    ) -> Result<()> {
        let mut flags = AddressFlags::NoPrefixRoute;
        if address.is_ipv6() {
            // The managers allocate unique addresses, so duplicate address detection is
            // unnecessary.
            flags |= AddressFlags::NoDad;
        }

        let builder = AddressMessageBuilder::<IpAddr>::new().ifindex(index).flags(flags);
        let request = self.handle.address().replace(builder.address(address, prefix_len).build());
        request.execute().await.context(|| format!("add address {address}/{prefix_len}"))
    }

    /// Adds an address to a link without a prefix route. Returns whether the address was missing.
    pub(crate) async fn ensure_address(&self, link: u32, address: Ipv4Addr) -> Result<bool> {
        self.ensure_address_in_scope(link, address, AddressScope::Universe).await
    }

    /// Like [`Links::ensure_address`], but the kernel selects the address as a source only for
    /// on-link destinations, and only if the link has `route_localnet`.
    pub(crate) async fn ensure_host_scoped_address(
        &self,
        link: u32,
        address: Ipv4Addr,
    ) -> Result<bool> {
        self.ensure_address_in_scope(link, address, AddressScope::Host).await
    }

    async fn ensure_address_in_scope(
        &self,
        link: u32,
        address: Ipv4Addr,
        scope: AddressScope,
    ) -> Result<bool> {
        let message = AddressMessageBuilder::<Ipv4Addr>::new()
            .ifindex(link)
            .address(address, IPV4_HOST_PREFIX_LEN)
            .scope(scope)
            .flags(AddressFlags::NoPrefixRoute)
            .build();
        let request = self.handle.address().add(message);
        match request.execute().await.context(|| format!("add address {address}/32")) {
            Err(error) if error.is_already_exists() => Ok(false),
            other => other.map(|()| true),
        }
    }

    /// Removes an address from a link if it is assigned.
    pub(crate) async fn delete_address(&self, link: u32, address: Ipv4Addr) -> Result<()> {
        let message = AddressMessageBuilder::<Ipv4Addr>::new()
            .ifindex(link)
            .address(address, IPV4_HOST_PREFIX_LEN)
            .build();
        let result = self.handle.address().del(message).execute().await;
        match result.context(|| format!("delete address {address}")) {
            Err(error) if error.is_not_found() => Ok(()),
            other => other,
        }
    }

    /// Lists the IPv4 addresses in the namespace as `(link index, address)` pairs.
    pub(crate) async fn addresses(&self) -> Result<Vec<(u32, Ipv4Addr)>> {
        let messages: Vec<AddressMessage> = self.dump(libc::AF_INET).await?;
        Ok(messages.iter().filter_map(parse_address).collect())
    }

    /// Returns the index of a link. Fails with `ENODEV` if the link does not exist.
    pub async fn index(&self, name: &str) -> Result<u32> {
        match self.find(name).await? {
            Some(link) => Ok(link.index),
            None => Err(NetError::kernel(format!("look up link {name}"), nix::Error::ENODEV)),
        }
    }

    async fn add(&self, message: LinkMessage, operation: impl Fn() -> String) -> Result<()> {
        let flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
        self.send(RouteNetlinkMessage::NewLink(message), flags, operation).await
    }

    async fn modify(&self, message: LinkMessage, operation: impl Fn() -> String) -> Result<()> {
        let flags = NLM_F_REQUEST | NLM_F_ACK;
        self.send(RouteNetlinkMessage::NewLink(message), flags, operation).await
    }

    /// Sends a request and waits for the kernel's acknowledgment.
    async fn send(
        &self,
        message: RouteNetlinkMessage,
        flags: u16,
        operation: impl Fn() -> String,
    ) -> Result<()> {
        let mut request = NetlinkMessage::from(message);
        request.header.flags = flags;
        let mut responses = self.handle.request(request).context(&operation)?;

        while let Some(response) = responses.next().await {
            if let NetlinkPayload::Error(error) = response.context(&operation)?.payload
                && !error.is_ack()
            {
                return Err(NetError::kernel(operation(), error.to_io()));
            }
        }
        Ok(())
    }
}

impl Link {
    fn from_message(message: LinkMessage) -> Self {
        let up = message.header.flags.contains(LinkFlags::Up);
        let mut link = Self { index: message.header.index, up, ..Self::default() };
        for attribute in message.attributes {
            match attribute {
                LinkAttribute::IfName(name) => link.name = name,
                LinkAttribute::IfAlias(alias) => link.is_managed = alias == MANAGED_ALIAS,
                LinkAttribute::Mtu(mtu) => link.mtu = mtu,
                LinkAttribute::Controller(index) => link.controller = Some(index),
                LinkAttribute::OperState(state) => link.ready = state == State::Up,
                LinkAttribute::Address(mac) => link.mac = mac.try_into().ok(),
                LinkAttribute::LinkInfo(infos) => {
                    link.vxlan = infos.iter().find_map(parse_vxlan);
                    link.is_tap = infos.contains(&LinkInfo::Kind(InfoKind::Tun));
                    link.is_bridge = infos.contains(&LinkInfo::Kind(InfoKind::Bridge));
                    link.is_host_only = [InfoKind::Veth, InfoKind::Tun, InfoKind::Dummy]
                        .into_iter()
                        .any(|kind| infos.contains(&LinkInfo::Kind(kind)));
                }
                _ => {}
            }
        }
        link
    }
}

fn parse_address(message: &AddressMessage) -> Option<(u32, Ipv4Addr)> {
    message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Local(IpAddr::V4(address)) => Some((message.header.index, *address)),
        _ => None,
    })
}

fn parse_vxlan(info: &LinkInfo) -> Option<Vxlan> {
    let LinkInfo::Data(InfoData::Vxlan(data)) = info else { return None };
    let mut vxlan = Vxlan::default();
    for item in data {
        match item {
            InfoVxlan::Id(vni) => vxlan.vni = *vni,
            InfoVxlan::Local(local) => vxlan.local = Some(*local),
            InfoVxlan::Port(port) => vxlan.port = *port,
            InfoVxlan::Learning(learning) => vxlan.learning = *learning,
            _ => {}
        }
    }
    Some(vxlan)
}

impl Veth<'_> {
    fn message(&self) -> LinkMessage {
        let mut peer =
            with_mac_and_mtu(LinkUnspec::new_with_name(self.peer), self.peer_mac, self.mtu);
        peer = with_single_queue(peer).setns_by_fd(self.peer_ns.raw_fd());
        if let Some(gso_max) = self.gso_max_size {
            peer = peer.append_attribute(LinkAttribute::GsoMaxSize(gso_max));
        }

        let mut local = LinkVeth::new(self.name, self.peer)
            .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer.build())]));
        local = with_single_queue(with_mac_and_mtu(local, self.mac, self.mtu)).up();
        if let Some(controller) = self.bridge {
            local = local.controller(controller);
        }
        local.build()
    }
}

/// Requests the one queue per direction that a veth uses. By default, the kernel creates a queue
/// for each CPU and then removes all but one, which waits for an RCU grace period.
fn with_single_queue<T>(builder: LinkMessageBuilder<T>) -> LinkMessageBuilder<T> {
    let builder = builder.append_attribute(LinkAttribute::NumTxQueues(1));
    builder.append_attribute(LinkAttribute::NumRxQueues(1))
}

fn with_mac_and_mtu<T>(
    builder: LinkMessageBuilder<T>,
    mac: Option<Mac>,
    mtu: Option<u32>,
) -> LinkMessageBuilder<T> {
    let builder = match mac {
        Some(mac) => builder.address(mac.to_vec()),
        None => builder,
    };
    match mtu {
        Some(mtu) => builder.mtu(mtu),
        None => builder,
    }
}

fn validate_name(name: &str) -> Result<()> {
    let has_valid_chars = name.chars().all(|c| c.is_ascii_graphic() && c != '/' && c != ':');
    if name.is_empty() || name.len() > NAME_MAX || !has_valid_chars {
        return Err(NetError::Invalid(format!(
            "invalid link name {name:?}: expected 1 to {NAME_MAX} visible ASCII characters \
             other than '/' and ':'"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
