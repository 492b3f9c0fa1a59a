//! Node-local state of a network: its namespace, links to other nodes and the host, routes and
//! nftables rules.
//!
//! The namespace has three kinds of links. The *trunk* leads to the other nodes. It is a VXLAN
//! device, or a TAP device if the network is encrypted, and a network with VNI 0 has none. The
//! *uplink* is a veth pair to the host, which internal networks lack. Each local container has one
//! more veth pair. The *table* is the desired state that the caller supplies.

mod interfaces;
mod ipv4;
mod ipv6;
pub(crate) mod policy_route;
mod routing;
mod ruleset;
pub(crate) mod underlay;
pub(crate) mod veth;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use parking_lot::Mutex;

pub(crate) use self::interfaces::LocalEndpointLink;
use self::interfaces::{Interfaces, Uplink};
use self::routing::Routing;
pub(crate) use self::routing::{KernelState, ReplacedState};
pub(crate) use self::ruleset::{NodeRuleInputs, assign_uplink_ports, ruleset};
use crate::change::{Changes, ObjectKind};
use crate::error::{Context, NetError, Result};
use crate::host_alias;
use crate::kernel::netns::NetNs;
use crate::kernel::{netns, sysctl, tap};
use crate::naming;
use crate::netfilter::batch::Batch;
use crate::netfilter::conntrack::{ConntrackTable, ContainerFlows};
use crate::netfilter::nftables::{Nftables, TableState};
use crate::netlink::link::{Link, Links, Route, Veth, Vxlan};
use crate::netlink::watch::Watch;
use crate::probe::EchoServer;
use crate::record::NetworkRecord;
use crate::rules::network::NetworkRules;
use crate::table::{Attachment, NetworkTable};
use crate::tunnel::LocalEndpoint;
use crate::uplink;

/// Maximum number of attempts to create a VXLAN device. The previous device lingers briefly after
/// its namespace is destroyed.
const VXLAN_MAX_ATTEMPTS: u32 = 30;
const VXLAN_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Host state shared by all networks.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    pub links: Links,
    /// Underlay endpoint that other nodes use to reach this node.
    endpoint: Arc<Mutex<LocalEndpoint>>,
}

impl Host {
    pub fn new(links: Links, endpoint: LocalEndpoint) -> Self {
        Self { links, endpoint: Arc::new(Mutex::new(endpoint)) }
    }

    pub fn endpoint(&self) -> LocalEndpoint {
        *self.endpoint.lock()
    }

    pub fn set_endpoint(&self, endpoint: LocalEndpoint) {
        *self.endpoint.lock() = endpoint;
    }
}

/// A network and its open netlink connections.
#[derive(Debug)]
pub(crate) struct Network {
    /// Persisted configuration of the network.
    pub record: NetworkRecord,
    pub links: Links,
    /// Most recently applied table, or `None` if the network was just restored.
    pub table: Option<Arc<NetworkTable>>,
    /// Cached kernel state, or `None` if the last apply failed.
    pub kernel_state: Option<KernelState>,
    pub conntrack: ConntrackTable,
    /// The addresses of confined sandboxes that have no connections from before their confinement.
    pub confined: BTreeSet<IpAddr>,
    /// Validity of the last repair.
    pub watch: Watch,
    nftables: Nftables,
    /// Most recently committed rules, or `None` if they are unknown.
    rules: Option<NetworkRules>,
    echo_server: Option<EchoServer>,
}

/// Observed state of a network's namespace.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ObservedState<'a> {
    /// Link name and attachment of each local container, keyed by address.
    pub containers: &'a BTreeMap<Ipv4Addr, (String, Attachment)>,
    pub links: &'a [Link],
}

impl Network {
    /// Opens the namespace pinned at `pin`, creating it if necessary.
    pub async fn open(record: NetworkRecord, pin: &Path) -> Result<Self> {
        let is_new = !netns::is_pinned(pin);
        let ns = NetNs::create(pin).await?;
        let links = Links::open(&ns).await?;

        if is_new {
            links.set_up("lo").await?;
        }
        sysctl::write(&ns, sysctl::network_settings(record.ipv6.is_some())).await?;

        Ok(Self {
            record,
            links,
            table: None,
            kernel_state: None,
            conntrack: ConntrackTable::open(&ns).await?,
            confined: BTreeSet::new(),
            watch: Watch::default(),
            nftables: Nftables::open(&ns).await?,
            rules: None,
            echo_server: None,
        })
    }

    pub fn ns(&self) -> &NetNs {
        self.links.ns()
    }

    /// Returns whether the network extends to other nodes.
    fn has_trunk(&self) -> bool {
        self.record.vni != 0
    }

    /// Reconciles the kernel's links, addresses and routing with `table`. Stale entries are left
    /// for [`Network::remove_replaced`].
    pub async fn reconcile(
        &mut self,
        host: &Host,
        table: &NetworkTable,
        observed: ObservedState<'_>,
        changes: &mut Changes,
    ) -> Result<(KernelState, ReplacedState)> {
        // Creating or deleting a link makes the observed list outdated.
        let initial_change_count = changes.total_count();
        self.ensure_trunk_and_uplink(host, observed.links, changes).await?;
        let refreshed_links = if changes.total_count() > initial_change_count {
            Some(self.links.list().await?)
        } else {
            None
        };
        let links = refreshed_links.as_deref().unwrap_or(observed.links);

        let lo = links.iter().find(|link| link.name == "lo");
        let lo = lo.ok_or_else(|| NetError::kernel("look up link lo", nix::Error::ENODEV))?;
        if !lo.up {
            self.links.set_up(&lo.name).await?;
            changes.record(ObjectKind::Link, &lo.name);
        }
        self.sync_addresses(lo.index, changes).await?;
        if let Some(subnet) = self.record.ipv6 {
            self.sync_ipv6_addresses(subnet, lo.index, changes).await?;
        }

        let interfaces = self.find_interfaces(links, observed.containers);
        let mut routing = self.read_routing().await?;
        // Some containers are still being deleted in the background. The kernel removes their
        // routes together with their links, so those routes must not be treated as stale.
        routing.exclude_links(&detaching_links(links, observed.containers));
        self.update_routing(table, KernelState { interfaces, routing }, changes).await
    }

    /// Looks up the indexes of the trunk, the uplink and the containers' links. Omits missing
    /// links.
    fn find_interfaces(
        &self,
        links: &[Link],
        containers: &BTreeMap<Ipv4Addr, (String, Attachment)>,
    ) -> Interfaces {
        let gateway = uplink::host_end(self.record.slot);
        let has_ipv6 = self.record.has_ipv6_egress();
        let mut interfaces = Interfaces {
            vxlan: link_index(links, &naming::vxlan(self.record.vni)),
            uplink: link_index(links, naming::UPLINK_PEER).map(|index| Uplink {
                index,
                gateway,
                has_ipv6,
            }),
            containers: BTreeMap::new(),
        };

        for (&address, (name, attachment)) in containers {
            if let Some(index) = link_index(links, name) {
                let link = LocalEndpointLink::new(attachment, address, index);
                interfaces.containers.insert(address, link);
            }
        }
        interfaces
    }

    /// Adds the routing that `table` requires, assuming that links and addresses are already
    /// correct. Stale entries are left for [`Network::remove_replaced`], because they must remain
    /// until no rule directs traffic to them.
    pub async fn update_routing(
        &mut self,
        table: &NetworkTable,
        current: KernelState,
        changes: &mut Changes,
    ) -> Result<(KernelState, ReplacedState)> {
        let KernelState { interfaces, routing: old_routing } = current;
        let routing = Routing::desired(table, self.record.ipv6, &interfaces);
        self.add_routing(&old_routing, &routing, changes).await?;
        self.update_echo_server(table).await;

        let replaced = ReplacedState {
            routing: old_routing,
            removed_backends: self.removed_backends(table, &interfaces),
            unreachable: table.unreachable.clone(),
        };
        Ok((KernelState { interfaces, routing }, replaced))
    }

    /// Starts or updates the responder for probes from other nodes. Containers do not depend on it,
    /// so a failure is only retried with the next table.
    async fn update_echo_server(&mut self, table: &NetworkTable) {
        let address = self.record.node_address;
        let is_listening = self.echo_server.as_ref().is_some_and(|echo| echo.address == address);
        if self.has_trunk() && !is_listening {
            match EchoServer::open(self.ns(), address).await {
                Ok(echo) => self.echo_server = Some(echo),
                Err(error) => tracing::debug!(
                    network = self.record.name, %error,
                    "failed to open probe responder socket"
                ),
            }
        }

        if let Some(echo) = &self.echo_server {
            echo.set_peers(table.peers.iter().map(|peer| peer.node_address));
        }
    }

    /// Applies the nftables rules. Sends only the delta from the previous rules, unless another
    /// process has modified them.
    pub async fn set_rules(&mut self, rules: NetworkRules, changes: &mut Changes) -> Result<()> {
        let state = self.nftables.check_table().await?;
        let diff = match (&self.rules, &state) {
            (Some(old), TableState::Unchanged) => rules.diff_batch(old),
            _ => None,
        };
        if diff.as_ref().is_some_and(Batch::is_empty) {
            return Ok(());
        }

        // If the commit fails, the next call must not send a delta.
        self.rules = None;
        let operation = || format!("set rules for network {}", self.record.name);
        if let Some(batch) = diff {
            self.nftables.commit(batch, operation).await?;
        } else {
            let batch = rules.replacement_batch(Batch::new());
            let copy = rules.replacement_batch(Batch::for_temporary_table());
            self.nftables.replace(batch, copy, operation).await?;
        }
        self.rules = Some(rules);
        changes.record_rules(state);
        Ok(())
    }

    /// Returns whether the namespace may have rules of network policies.
    pub fn has_policy_rules(&self) -> bool {
        self.rules.as_ref().is_none_or(|rules| !rules.policy.is_empty())
    }

    /// Restores the namespace's sysctls that differ from the expected values and returns their
    /// names.
    pub async fn restore_sysctls(&self) -> Result<Vec<String>> {
        let mut settings = sysctl::network_settings(self.record.ipv6.is_some());
        if self.has_trunk() {
            settings.extend(sysctl::trunk_link_settings(&naming::vxlan(self.record.vni)));
        }
        if !self.record.internal {
            settings.extend(sysctl::trunk_link_settings(naming::UPLINK_PEER));
        }
        sysctl::restore(self.ns(), settings).await
    }

    /// Returns whether the last apply succeeded and no process has modified the rules since their
    /// snapshot.
    pub fn is_applied(&self) -> bool {
        self.kernel_state.is_some() && self.nftables.is_unchanged()
    }

    /// Takes a snapshot of the rules so that external modifications can be identified later.
    pub async fn snapshot_rules(&mut self) -> Result<()> {
        self.nftables.capture_inventory().await
    }

    pub fn container_flows(&self) -> ContainerFlows {
        ContainerFlows { table: self.conntrack.clone(), has_ipv6: self.record.ipv6.is_some() }
    }

    /// Deletes the conntrack entries of removed containers.
    async fn delete_flows(&self, removed: Vec<Ipv4Addr>) -> Result<()> {
        if !removed.is_empty() {
            self.container_flows().delete(removed).await?;
        }
        Ok(())
    }

    /// Deletes the conntrack entries that still wait for a first reply from an unreachable backend.
    /// Otherwise each retransmission would follow the first packet until its entry expires.
    async fn delete_unanswered_flows(&self, unreachable: BTreeSet<Ipv4Addr>) -> Result<()> {
        if !unreachable.is_empty() {
            self.conntrack
                .delete(move |flow| !flow.is_answered && unreachable.contains(&flow.reply.source))
                .await?;
        }
        Ok(())
    }

    /// Deletes the links and then the namespace. The links would otherwise briefly outlive the
    /// namespace.
    pub async fn remove(self, host: &Host, pin: &Path) -> Result<()> {
        host.links.delete(&naming::uplink(&self.record.id)).await?;
        for link in self.links.list().await? {
            if link.name != "lo" {
                self.links.delete(&link.name).await?;
            }
        }
        netns::delete(pin)
    }

    /// Returns the backends of the previous table that are neither backends nor containers in
    /// `table`.
    fn removed_backends(&self, table: &NetworkTable, interfaces: &Interfaces) -> Vec<Ipv4Addr> {
        let Some(previous_table) = &self.table else { return vec![] };

        let mut removed: Vec<_> =
            backends(previous_table).difference(&backends(table)).copied().collect();
        removed.retain(|address| !interfaces.containers.contains_key(address));
        if !removed.is_empty() {
            let remote: BTreeSet<_> =
                table.endpoints.iter().map(|endpoint| endpoint.address).collect();
            removed.retain(|address| !remote.contains(address));
        }
        removed
    }

    /// Creates or repairs the trunk (the VXLAN or TAP link to other nodes) and the uplink to the
    /// host.
    async fn ensure_trunk_and_uplink(
        &self,
        host: &Host,
        links: &[Link],
        changes: &mut Changes,
    ) -> Result<()> {
        for link in links {
            let is_trunk = link.vxlan.is_some() || link.is_tap;
            if is_trunk && !self.is_trunk_valid(link, host) {
                self.links.delete(&link.name).await?;
                changes.record(ObjectKind::Link, &link.name);
            }
        }

        // At most one link is a valid trunk, because a trunk must have the expected name.
        let trunk = links.iter().find(|link| self.is_trunk_valid(link, host));
        if let Some(trunk) = trunk {
            if trunk.mtu != self.record.mtu {
                self.links.set_mtu(&trunk.name, self.record.mtu).await?;
                changes.record(ObjectKind::Link, &trunk.name);
            }
        } else if self.has_trunk() {
            if self.record.encrypted {
                self.add_tap().await?;
            } else {
                self.add_vxlan(host).await?;
            }
            changes.record(ObjectKind::Link, naming::vxlan(self.record.vni));
        }

        let has_uplink = links.iter().any(|link| link.name == naming::UPLINK_PEER && link.up);
        if !self.record.internal {
            return self.ensure_uplink(host, has_uplink, changes).await;
        }
        // An internal network must not keep an uplink from its earlier configuration.
        if has_uplink {
            let uplink = naming::uplink(&self.record.id);
            host.links.delete(&uplink).await?;
            changes.record(ObjectKind::Link, uplink);
        }
        Ok(())
    }

    /// Returns whether `link` is this network's link to other nodes and is configured correctly,
    /// ignoring the MTU.
    fn is_trunk_valid(&self, link: &Link, host: &Host) -> bool {
        let is_expected_kind = if self.record.encrypted {
            link.is_tap
        } else {
            link.vxlan.as_ref() == Some(&self.vxlan_config(host))
        };
        is_expected_kind
            && link.name == naming::vxlan(self.record.vni)
            && link.mac == Some(naming::node_mac(self.record.node_address))
            && link.up
    }

    fn vxlan_config(&self, host: &Host) -> Vxlan {
        Vxlan {
            vni: self.record.vni,
            local: Some(host.endpoint().ipv4()),
            port: host.endpoint().vxlan_port,
            learning: false,
        }
    }

    /// Creates the TAP device of an encrypted network. The device forwards packets only while
    /// `swarmd-wireguard` has it open.
    async fn add_tap(&self) -> Result<()> {
        let name = naming::vxlan(self.record.vni);
        let device = name.clone();
        let opened = self.ns().run(move || tap::open_or_create(&device)).await?;
        opened.context(|| format!("add link {name}"))?;

        let mac = naming::node_mac(self.record.node_address);
        self.links.configure(&name, mac, self.record.mtu).await?;
        sysctl::write(self.ns(), sysctl::trunk_link_settings(&name)).await
    }

    async fn add_vxlan(&self, host: &Host) -> Result<()> {
        let name = naming::vxlan(self.record.vni);
        let mac_and_mtu = (naming::node_mac(self.record.node_address), self.record.mtu);
        let vxlan = self.vxlan_config(host);

        for attempt in 1.. {
            match host.links.add_vxlan(&name, &vxlan, mac_and_mtu, self.ns()).await {
                Err(error) if error.is_already_exists() && attempt < VXLAN_MAX_ATTEMPTS => {
                    tokio::time::sleep(VXLAN_RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
                Ok(()) => break,
            }
        }

        sysctl::write(self.ns(), sysctl::trunk_link_settings(&name)).await
    }

    /// Creates the veth pair to the host, and its addresses and routes, if they are missing.
    async fn ensure_uplink(
        &self,
        host: &Host,
        peer_is_up: bool,
        changes: &mut Changes,
    ) -> Result<()> {
        let name = naming::uplink(&self.record.id);
        let network_end = uplink::network_end(self.record.slot);
        let host_end = uplink::host_end(self.record.slot);

        let is_intact = peer_is_up && host.links.find(&name).await?.is_some_and(|link| link.up);
        if !is_intact {
            self.add_uplink(host, &name, network_end).await?;
            changes.record(ObjectKind::Link, &name);
        }

        let link = host.links.index(&name).await?;
        if host.links.ensure_address(link, host_end).await? {
            changes.record(ObjectKind::Address, host_end);
        }

        // Look up a single route, because the host's routing table may be very large.
        let route = host.links.lookup_route(network_end).await.ok();
        if route.map(|route| route.link) != Some(link) {
            host.links.set_route(Ipv4Net::from(network_end), Route::Link { link }).await?;
            changes.record(ObjectKind::Route, network_end);
        }

        // The network's namespace translates replies to this address, and does not have it.
        let confined_end = uplink::confined_end(self.record.slot);
        let route = host.links.lookup_route(confined_end).await.ok();
        if route.map(|route| route.link) != Some(link) {
            let route = Route::Via { gateway: network_end, link };
            host.links.set_route(Ipv4Net::from(confined_end), route).await?;
            changes.record(ObjectKind::Route, confined_end);
        }

        if self.record.has_host_alias
            && host_alias::ensure(&host.links, self.ns(), link, self.record.slot).await?
        {
            changes.record(ObjectKind::Address, host_alias::ADDRESS);
        }
        if self.record.has_ipv6_egress() {
            self.ensure_ipv6_uplink(host, link, changes).await?;
        }
        if self.record.reachable {
            self.ensure_host_routes(host, link, changes).await?;
        }
        Ok(())
    }

    /// Removes the host alias from the uplink, if the record says that the uplink has it.
    pub async fn remove_host_alias(&self, host: &Host) -> Result<()> {
        if !self.record.has_host_alias {
            return Ok(());
        }
        host_alias::remove(&host.links, &naming::uplink(&self.record.id), self.record.slot).await
    }

    /// Adds host routes to the container subnets.
    async fn ensure_host_routes(
        &self,
        host: &Host,
        link: u32,
        changes: &mut Changes,
    ) -> Result<()> {
        let gateway = uplink::network_end(self.record.slot);
        for subnet in self.record.subnets() {
            let first_host = subnet.hosts().find(|address| *address != host_alias::ADDRESS);
            let Some(first_host) = first_host else { continue };
            let route = host.links.lookup_route(first_host).await.ok();
            // The subnet has two routes: one through the gateway, and a fallback without a gateway
            // that only reserves the subnet. If the gateway route was deleted, the lookup finds the
            // fallback, so checking the link alone is not enough.
            let is_routed = route.is_some_and(|route| route.link == link && route.has_gateway);
            if !is_routed {
                host.links.set_route(subnet, Route::Via { gateway, link }).await?;
                host.links.reserve_subnet(subnet, link).await?;
                changes.record(ObjectKind::Route, subnet);
            }
        }
        Ok(())
    }

    async fn add_uplink(&self, host: &Host, name: &str, address: Ipv4Addr) -> Result<()> {
        let veth = Veth {
            name,
            mac: None,
            bridge: None,
            peer: naming::UPLINK_PEER,
            peer_mac: None,
            peer_ns: self.ns(),
            mtu: self.record.uplink.mtu,
            gso_max_size: None,
        };
        self.links.delete(naming::UPLINK_PEER).await?;
        host.links.add_veth(&veth).await?;
        self.links.set_up(naming::UPLINK_PEER).await?;
        host.links.wait_ready(name).await?;

        let settings = sysctl::host_uplink_settings(name, self.record.has_ipv6_egress());
        sysctl::write(host.links.ns(), settings).await?;
        sysctl::write(self.ns(), sysctl::trunk_link_settings(naming::UPLINK_PEER)).await?;
        let peer = self.links.index(naming::UPLINK_PEER).await?;
        self.links.add_host_address(peer, IpAddr::V4(address)).await?;

        let Some(alt_name) = &self.record.uplink.alt_name else { return Ok(()) };
        match host.links.add_alt_name(name, alt_name).await {
            // Alternative names require Linux 5.5. Traffic does not depend on them.
            Err(error) if error.errno() == Some(libc::EOPNOTSUPP) => Ok(()),
            result => result,
        }
    }

    /// Assigns the gateway, node and uplink addresses, and removes stale addresses from `lo`.
    async fn sync_addresses(&self, lo: u32, changes: &mut Changes) -> Result<()> {
        let current = self.links.addresses().await?;
        let mut desired = vec![(lo, self.record.gateway), (lo, self.record.node_address)];
        if !self.record.internal {
            let uplink = self.links.index(naming::UPLINK_PEER).await?;
            desired.push((uplink, uplink::network_end(self.record.slot)));
        }

        for (link, address) in &desired {
            if !current.contains(&(*link, *address)) {
                self.links.add_host_address(*link, IpAddr::V4(*address)).await?;
                changes.record(ObjectKind::Address, address);
            }
        }

        for &(link, address) in &current {
            if link == lo && !address.is_loopback() && !desired.contains(&(link, address)) {
                self.links.delete_address(link, address).await?;
                changes.record(ObjectKind::Address, address);
            }
        }
        Ok(())
    }
}

fn link_index(links: &[Link], name: &str) -> Option<u32> {
    links.iter().find(|link| link.name == name).map(|link| link.index)
}

/// Returns the indexes of the container links that belong to none of `containers`.
fn detaching_links(
    links: &[Link],
    containers: &BTreeMap<Ipv4Addr, (String, Attachment)>,
) -> BTreeSet<u32> {
    links
        .iter()
        .filter(|link| link.name.starts_with(naming::VETH_PREFIX))
        .filter(|link| !containers.values().any(|(name, _)| *name == link.name))
        .map(|link| link.index)
        .collect()
}

fn backends(table: &NetworkTable) -> BTreeSet<Ipv4Addr> {
    table.vips.iter().flat_map(|vip| &vip.backends).copied().collect()
}
