//! The data plane of one node: networks and published ports. One change is made at a time, as the kernel serialises changes of
//! links anyway.
//!
//! - `adopt`: opens the data plane and takes over what an earlier daemon has left.
//! - `sandbox`: containers' namespaces; `attach`: how they join and leave networks; `macvlan`: networks of the hosts' own.
//! - `host_ports`: ports of the host that lead to one container.
//! - `sockets`: sockets inside containers' namespaces.
//! - `mesh`: the other nodes and encrypted networks.
//! - `host`: what the host has that networks depend on.
//! - `repair`: finds and corrects what other programs have changed.

mod attach;
mod host;
mod host_ports;
mod macvlan;
mod mesh;
mod port_reservation;
mod repair;
mod restore;
mod sandbox;
mod sockets;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use ipnet::Ipv4Net;
use tokio::sync::{Mutex, watch};
use tokio_util::task::TaskTracker;

use self::port_reservation::Reservation;
pub use self::repair::Repair;
use crate::change::{Changes, ObjectKind};
use crate::error::{NetError, Result};
use crate::kernel::netns::NetNs;
use crate::naming;
use crate::netfilter::conntrack::{Flow, Flows};
use crate::netfilter::nftables::{Nftables, TableState};
use crate::netlink::link::Link;
use crate::network::underlay::Underlay;
use crate::network::{
    Host, KernelState, Network, NodeRuleInputs, ObservedState, Replaced, inner_ports, ruleset,
};
use crate::record::{NetworkRecord, Records, SandboxRecord};
use crate::rules::host::{DataPath, HostRules};
use crate::table::{
    ApplyResult, Attachment, IngressPort, NetworkTable, Protocol, ipv4, validate_id,
};
use crate::tunnel::{Tunnel, mesh_port};
use crate::uplink;

/// The default UDP port of VXLAN (RFC 7348).
pub const VXLAN_PORT: u16 = 4789;

/// The settings of one node's data plane.
#[derive(Clone, Debug)]
pub struct NetConfig {
    /// Directory for pins and records (`<run_dir>/net`). It must be on a file system that a reboot empties.
    pub run_dir: PathBuf,
    /// Data-path address of this node, on one of the host's links. A loopback address while the node is in no cluster.
    pub underlay: IpAddr,
    /// UDP port of VXLAN, the same on all nodes; usually [`VXLAN_PORT`].
    pub vxlan_port: u16,
    /// The program that carries encrypted networks, `swarmd-wireguard`, and its arguments.
    pub tunnel: Vec<OsString>,
    /// The host's namespace. When absent, it is the one of the calling thread.
    pub host_netns: Option<PathBuf>,
}

/// The data plane of this node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct NodeNet {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    host: Host,
    records: Records,
    underlay: Underlay,
    tunnel: Tunnel,
    state: Mutex<State>,
    /// Sandboxes are deleted here.
    background: TaskTracker,
}

#[derive(Debug)]
struct State {
    networks: BTreeMap<String, Network>,
    sandboxes: BTreeMap<String, SandboxState>,
    /// Sandboxes that are being deleted. The channel closes when one is gone.
    deleting: BTreeMap<String, watch::Receiver<()>>,
    ingress: Vec<IngressPort>,
    /// The other nodes' data-path addresses; none until they are known.
    nodes: Option<BTreeSet<Ipv4Addr>>,
    /// Tracked connections of the host's namespace.
    flows: Flows,
    /// The nftables of the host's namespace.
    nftables: Nftables,
    /// The host's rules as they were committed last; none when unknown.
    rules: Option<HostRules>,
}

/// What a table is compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Baseline {
    /// With what was made last, where that is known.
    Cached,
    /// With what the kernel has.
    Kernel,
}

/// A sandbox of this node.
#[derive(Debug)]
struct SandboxState {
    record: SandboxRecord,
    /// Held open, so that it can be pinned again; none until it is made.
    ns: Option<NetNs>,
    /// Whether this daemon has made or verified all of it.
    ready: bool,
    /// The subnets of each network that it has routes to. A network is missing when an earlier daemon made the routes.
    routed: BTreeMap<String, Vec<Ipv4Net>>,
    reservations: Vec<Reservation>,
}

impl SandboxState {
    /// A sandbox of which nothing is made yet.
    fn new(record: SandboxRecord) -> Self {
        Self { record, ns: None, ready: false, routed: BTreeMap::new(), reservations: vec![] }
    }
}

impl NodeNet {
    /// Makes this node's part of one network as `table` says: namespace, links, routes, rules. What is right already is left
    /// alone. If the last table was applied successfully, only the difference to it is made; what other programs have changed
    /// since is left to [`NodeNet::repair`]. Connections of endpoints that are no longer listed are ended, those of the others
    /// survive.
    pub async fn apply(&self, table: NetworkTable) -> Result<ApplyResult> {
        table.validate()?;
        let (mut state, mut changes) = (self.inner.state.lock().await, Changes::default());
        let table = Arc::new(table);
        self.reconcile(&mut state, &table, Baseline::Cached, &mut changes).await?;
        self.set_host_rules(&mut state, &mut changes).await?;
        Ok(ApplyResult { changes: changes.len(), mtu: state.network(&table.id)?.record.mtu })
    }

    /// Makes the network's namespace and everything in it as the table says.
    async fn reconcile(
        &self,
        state: &mut State,
        table: &Arc<NetworkTable>,
        baseline: Baseline,
        changes: &mut Changes,
    ) -> Result<()> {
        // Whatever fails from here on, the next application reads the state from the kernel.
        let cached = state.networks.get_mut(&table.id).and_then(|network| network.state.take());
        let is_unchanged = self.open_network(state, table, changes).await?;
        let updated = match cached.filter(|_| is_unchanged && baseline == Baseline::Cached) {
            Some(cached) => {
                state.network_mut(&table.id)?.update_routing(table, cached, changes).await.ok()
            }
            None => None,
        };
        let (current, replaced) = match updated {
            Some(updated) => updated,
            // If the difference could not be made, another program has removed something that it builds on.
            None => match self.reconcile_kernel(state, table, changes).await {
                // That may also happen to what was just read. The second attempt reads it again.
                Err(NetError::Kernel { .. }) => {
                    self.reconcile_kernel(state, table, changes).await?
                }
                result => result?,
            },
        };
        let network = state.network_mut(&table.id)?;
        if let Some(device) = current.interfaces.vxlan.filter(|_| table.encrypted) {
            self.inner.tunnel.set_network(table, (device, network.ns().clone())).await?;
        }
        network.table = Some(Arc::clone(table));
        state.set_network_rules(&table.id, changes).await?;
        let network = state.network_mut(&table.id)?;
        network.remove_replaced(replaced, &current, changes).await?;
        network.state = Some(current);
        Ok(())
    }

    /// Makes links, addresses and routing as the table says, compared with what the kernel has.
    async fn reconcile_kernel(
        &self,
        state: &mut State,
        table: &NetworkTable,
        changes: &mut Changes,
    ) -> Result<(KernelState, Replaced)> {
        let mut links = state.network(&table.id)?.links.list().await?;
        let before = changes.len();
        self.repair_veths(state, &table.id, &links, changes).await?;
        self.route_veths(state, &table.id, changes).await?;
        if changes.len() > before {
            links = state.network(&table.id)?.links.list().await?;
        }
        let containers = state.local_containers(&table.id);
        let strays = state.stray_veths(&table.id, &links);
        let network = state.network_mut(&table.id)?;
        let observed = ObservedState { containers: &containers, links: &links };
        let reconciled = network.reconcile(&self.inner.host, table, observed, changes).await?;
        for stray in strays {
            network.links.delete(&stray).await?;
            changes.record(ObjectKind::Link, stray);
        }
        Ok(reconciled)
    }

    /// Removes a network with everything in it, if it is there. Fails when a sandbox is attached.
    pub async fn remove(&self, network_id: &str) -> Result<()> {
        validate_id("network", network_id)?;
        self.wait_for_network_deletions(network_id).await;
        let mut state = self.inner.state.lock().await;
        if let Some(sandbox_id) = state.attached_sandbox(network_id) {
            let network = network_id.to_owned();
            return Err(NetError::NetworkInUse { network, sandbox: sandbox_id });
        }
        let Some(network) = state.networks.remove(network_id) else { return Ok(()) };
        self.set_host_rules(&mut state, &mut Changes::default()).await?;
        let (vni, encrypted) = (network.record.vni, network.record.encrypted);
        network.remove(&self.inner.host, &self.inner.records.network_pin(network_id)).await?;
        if encrypted {
            self.inner.tunnel.remove_network(vni).await?;
        }
        self.inner.records.delete_network(network_id).await
    }

    /// Ids of the networks present on this node.
    pub async fn list(&self) -> Vec<String> {
        self.inner.state.lock().await.networks.keys().cloned().collect()
    }

    /// Sets all ports that every node publishes for services of the ingress network. Ports of a virtual address without backends
    /// reject connections.
    pub async fn set_ingress(&self, mut ports: Vec<IngressPort>) -> Result<()> {
        ports.sort_unstable();
        ports.dedup();
        let mut seen = BTreeSet::new();
        for port in &ports {
            if port.published == 0 || port.target == 0 {
                return Err(NetError::Invalid("an ingress port is not in 1 to 65535".to_owned()));
            }
            if !seen.insert((port.host_ip, port.protocol, port.published)) {
                let port = format!("{}/{}", port.published, port.protocol);
                return Err(NetError::Invalid(format!("ingress port {port} leads to two places")));
            }
        }
        let mut state = self.inner.state.lock().await;
        if state.ingress != ports {
            self.inner.records.update_ingress(&ports).await?;
            state.ingress = ports;
        }
        let mut changes = Changes::default();
        if let Some(id) = state.ingress_network() {
            state.set_network_rules(&id, &mut changes).await?;
        }
        self.set_host_rules(&mut state, &mut changes).await
    }

    /// MTU of the link that has the data-path address.
    pub async fn underlay_mtu(&self) -> Result<u32> {
        let _guard = self.inner.state.lock().await;
        self.inner.underlay.mtu(&self.inner.host.links).await
    }

    /// Waits until all sandboxes that are being deleted are gone. If the process ends before, the next one deletes them.
    pub async fn wait_deleted(&self) {
        let pending: Vec<_> = self.inner.state.lock().await.deleting.values().cloned().collect();
        for mut done in pending {
            // The channel has no values: it fails when it is closed.
            while done.changed().await.is_ok() {}
        }
    }

    /// Opens a network or updates its record; returns whether the record was the same before.
    async fn open_network(
        &self,
        state: &mut State,
        table: &NetworkTable,
        changes: &mut Changes,
    ) -> Result<bool> {
        if let Some(other) = state.networks.values().find(|n| n.conflicts_with(table)) {
            let (vni, other) = (table.vni, &other.record.id);
            let id = &table.id;
            return Err(NetError::Invalid(format!("VNI {vni} of network {id} is {other}'s")));
        }
        let is_new = !state.networks.contains_key(&table.id);
        let mtu = self.inner.underlay.container_mtu(&self.inner.host.links, table, is_new).await?;
        if let Some(network) = state.networks.get_mut(&table.id) {
            if network.ns().pin(&self.inner.records.network_pin(&table.id))? {
                changes.record(ObjectKind::Namespace, &table.id);
            }
            let record = NetworkRecord::new(table, mtu, network.record.slot);
            let is_unchanged = record == network.record;
            if !is_unchanged {
                self.inner.records.update_network(&record).await?;
                network.record = record;
            }
            return Ok(is_unchanged);
        }
        let used = state.networks.values().map(|n| n.record.slot).collect();
        let record = NetworkRecord::new(table, mtu, uplink::allocate_slot(&used)?);
        self.inner.records.save_network(&record).await?;
        let pin = self.inner.records.network_pin(&table.id);
        let network = Network::open(record, &pin).await?;
        state.networks.insert(table.id.clone(), network);
        changes.record(ObjectKind::Namespace, &table.id);
        Ok(false)
    }

    /// Sets the host's rules, unless they are right.
    async fn set_host_rules(&self, state: &mut State, changes: &mut Changes) -> Result<()> {
        let path = state.data_path(&self.inner.host);
        let desired = HostRules { path, ..state.host_rules() };
        let table_state = state.nftables.state().await?;
        if state.rules.as_ref() == Some(&desired) && table_state == TableState::Unchanged {
            return Ok(());
        }
        let old = state.rules.take().unwrap_or_default();
        let operation = || "set the rules of the host".to_owned();
        state.nftables.commit(desired.replace(), operation).await?;
        changes.record_rules(table_state);
        let udp = |rules: &HostRules| -> BTreeSet<(u16, (Ipv4Addr, u16))> {
            let ports = rules.ports.iter().filter(|(key, _)| key.1 == Protocol::Udp);
            ports.map(|(key, to)| (key.2, *to)).collect()
        };
        let (before, after) = (udp(&old), udp(&desired));
        let changed: Vec<_> = before.symmetric_difference(&after).copied().collect();
        state.rules = Some(desired);
        if !changed.is_empty() {
            // As long as a client keeps sending, its packets go where the first one went.
            let is_stale = move |flow: &Flow| changed.iter().any(|port| is_stale(flow, port));
            state.flows.delete_ipv4(is_stale).await?;
        }
        Ok(())
    }
}

/// Whether the flow began before a UDP port was published, or leads where the port led before.
fn is_stale(flow: &Flow, (published, (address, inner)): &(u16, (Ipv4Addr, u16))) -> bool {
    let is_udp = flow.original.protocol == Protocol::Udp.number();
    let is_untranslated = flow.reply.source == flow.original.destination;
    let has_old_target = flow.reply.source == *address && flow.reply.source_port == *inner;
    is_udp && flow.original.destination_port == *published && (is_untranslated || has_old_target)
}

impl Network {
    /// Whether this is another network with the same VNI.
    fn conflicts_with(&self, table: &NetworkTable) -> bool {
        table.vni != 0 && self.record.vni == table.vni && self.record.id != table.id
    }
}

impl State {
    fn network(&self, id: &str) -> Result<&Network> {
        self.networks.get(id).ok_or_else(|| NetError::UnknownNetwork(id.to_owned()))
    }

    fn network_mut(&mut self, id: &str) -> Result<&mut Network> {
        self.networks.get_mut(id).ok_or_else(|| NetError::UnknownNetwork(id.to_owned()))
    }

    fn ingress_network(&self) -> Option<String> {
        let mut networks = self.networks.values();
        networks.find(|n| n.record.ingress).map(|n| n.record.id.clone())
    }

    /// A sandbox attached to the network.
    fn attached_sandbox(&self, network: &str) -> Option<String> {
        let attached = |sandbox: &&SandboxState| sandbox.record.is_attached_to(network);
        self.sandboxes.values().find(attached).map(|sandbox| sandbox.record.id.clone())
    }

    /// This node's containers in the network with the names of their links, by address.
    fn local_containers(&self, network: &str) -> BTreeMap<Ipv4Addr, (String, Attachment)> {
        let mut links = BTreeMap::new();
        for sandbox in self.sandboxes.values() {
            for attachment in sandbox.record.attachments() {
                if attachment.network_id == network
                    && let Ok(address) = ipv4("address", attachment.address)
                {
                    let name = naming::veth(network, &sandbox.record.id);
                    links.insert(address, (name, attachment.clone()));
                }
            }
        }
        links
    }

    /// Container links in the network's namespace that belong to no sandbox, not even to one that is being deleted.
    fn stray_veths(&self, network: &str, links: &[Link]) -> Vec<String> {
        let ids = self.sandboxes.keys().chain(self.deleting.keys());
        let expected: BTreeSet<String> = ids.map(|id| naming::veth(network, id)).collect();
        let names = links.iter().map(|link| &link.name);
        let is_stray = |n: &&String| n.starts_with(naming::VETH_PREFIX) && !expected.contains(*n);
        names.filter(is_stray).cloned().collect()
    }

    /// Sets the rules of a network, if its table is known.
    async fn set_network_rules(&mut self, id: &str, changes: &mut Changes) -> Result<()> {
        let network = self.network(id)?;
        let Some(table) = &network.table else { return Ok(()) };
        let ports = self.sandboxes.values().flat_map(|sandbox| &sandbox.record.ports).collect();
        let node =
            NodeRuleInputs { ingress: &self.ingress, ports, internal: self.internal_containers() };
        let rules = ruleset(&network.record, table, node);
        self.network_mut(id)?.set_rules(rules, changes).await
    }

    /// How the networks of this node are carried to other nodes; none until those are known.
    fn data_path(&self, host: &Host) -> Option<DataPath> {
        let plain = self.networks.values().map(|network| &network.record);
        let plain = plain.filter(|record| record.vni != 0 && !record.encrypted);
        let endpoint = host.endpoint();
        Some(DataPath {
            address: endpoint.address,
            nodes: self.nodes.clone()?,
            plain_port: endpoint.vxlan_port,
            encrypted_port: mesh_port(endpoint.vxlan_port),
            plain: plain.map(|record| record.vni).collect(),
        })
    }

    fn host_rules(&self) -> HostRules {
        let active = !self.networks.is_empty();
        let mut rules = HostRules { active, ..HostRules::default() };
        let ingress = self.networks.values().find(|n| n.record.ingress);
        if let Some(network) = ingress {
            let to = uplink::network_end(network.record.slot);
            for (port, inner) in inner_ports(&self.ingress) {
                let key = (port.host_ip, port.protocol, port.published);
                rules.ports.insert(key, (to, inner));
            }
        }
        for bound in self.sandboxes.values().flat_map(|sandbox| &sandbox.record.ports) {
            let Some(network) = self.networks.get(&bound.network_id) else { continue };
            let address = match bound.port.host_ip {
                Some(IpAddr::V4(address)) if !address.is_unspecified() => Some(address),
                _ => None,
            };
            let key = (address, bound.port.protocol, bound.port.published);
            rules.ports.insert(key, (uplink::network_end(network.record.slot), bound.inner));
        }
        rules
    }
}

#[cfg(test)]
mod tests;
