//! A node's data plane: networks and published ports. Changes are applied one at a time, because
//! the kernel serializes link changes anyway.
//!
//! - `restore`: opens the data plane and restores the state left by a previous daemon.
//! - `sandbox`: container network namespaces; `namespace`: their creation.
//! - `attach`: connects and disconnects running containers.
//! - `lan_link`: attachments to macvlan and ipvlan networks; `lan_parent`: their host interfaces.
//! - `host_ports`: host ports that forward to a single container; `port_allocator`: their
//!   selection.
//! - `ingress_ports`: the ports of the routing mesh; `ingress_claim`: whether one is served.
//! - `port_handover`: ports that another program publishes too.
//! - `listeners`: the ports of other programs; `relays`: ports on IPv6 addresses.
//! - `host_rules`: the nftables rules of the host namespace.
//! - `policy`: network policies.
//! - `fast_path`: keeps the BPF programs in step with the networks.
//! - `flows`: observes connections and dropped packets.
//! - `forwarding`: IP forwarding in the host namespace.
//! - `sockets`: sockets inside container namespaces.
//! - `mesh`: peer nodes and encrypted networks; `peer_claims`: the addresses of peers behind NAT.
//! - `host`: host configuration that networks depend on; `host_firewall`, `kept_ports`: the
//!   host's firewall.
//! - `repair`: detects and corrects external modifications.

mod attach;
mod fast_path;
mod flows;
mod forwarding;
mod host;
mod host_firewall;
mod host_ports;
mod host_rules;
mod ingress_claim;
mod ingress_ports;
mod kept_ports;
mod lan_link;
mod lan_parent;
mod listeners;
mod mesh;
mod namespace;
mod peer_claims;
mod policy;
mod port_allocator;
mod port_handover;
mod port_reservation;
mod relays;
mod repair;
mod restore;
mod sandbox;
mod sockets;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use ipnet::Ipv4Net;
use tokio::sync::{Mutex, Notify, Semaphore, watch};
use tokio_util::task::TaskTracker;

pub use self::flows::{FlowMonitor, RemoteParties};
use self::forwarding::Forwarding;
pub use self::host::read_host_routes;
use self::ingress_claim::IngressClaim;
pub use self::ingress_ports::{PortConflict, PortReport};
pub use self::kept_ports::{EarlierWorkload, KeptPort};
use self::listeners::SocketHolders;
pub use self::listeners::find_port_holder;
use self::namespace::{NamespaceFactory, ReservedIds};
pub use self::peer_claims::PeerClaim;
use self::peer_claims::PeerClaims;
use self::policy::PolicyState;
use self::port_reservation::Reservation;
pub use self::relays::RelayedPort;
pub use self::repair::{DueRepairs, Repair};
pub use self::sandbox::SandboxConfig;
use self::sockets::ResolverSockets;
use crate::change::{Changes, ObjectKind};
use crate::error::{NetError, Result};
use crate::fast_path::FastPath;
use crate::firewall::{HostFirewall, InputRules};
use crate::kernel::netns::NetNs;
use crate::naming;
use crate::netfilter::conntrack::ConntrackTable;
use crate::netfilter::nftables::Nftables;
use crate::netlink::link::Link;
use crate::netlink::watch::Watch;
use crate::network::underlay::Underlay;
use crate::network::{
    Host, KernelState, Network, NodeRuleInputs, ObservedState, ReplacedState, ruleset,
};
use crate::port_owner::{PortClaim, PortHandover};
use crate::record::{NetworkRecord, RecordStore, SandboxRecord};
use crate::rules::host::HostRules;
use crate::table::{ApplyResult, Attachment, IngressPort, NetworkTable, require_ipv4, validate_id};
use crate::tunnel::Tunnel;
use crate::uplink;

/// Default VXLAN UDP port (RFC 7348).
pub const VXLAN_PORT: u16 = 4789;

/// Data plane configuration for a node.
#[derive(Clone, Debug)]
pub struct NetConfig {
    /// Directory for namespace pins and records (`<run_dir>/net`). Must be on a filesystem that is
    /// cleared on reboot.
    pub run_dir: PathBuf,
    /// Directory for the records that outlive a reboot. Must exist while the node is in a cluster.
    pub state_dir: PathBuf,
    /// Existing directory for the records that also outlive the membership in a cluster.
    pub host_state_dir: PathBuf,
    /// This node's local address for container traffic. A loopback address if the node is not in a
    /// cluster.
    pub data_path_address: IpAddr,
    /// VXLAN UDP port, usually [`VXLAN_PORT`]. Must be the same on all nodes.
    pub vxlan_port: u16,
    /// Command line of `swarmd-wireguard`, which forwards the traffic of encrypted networks.
    pub tunnel_command: Vec<OsString>,
    /// Path of the host network namespace. Defaults to the calling thread's namespace.
    pub host_netns: Option<PathBuf>,
    /// Whether to add accept rules for container traffic to the host's firewall, and to apply its
    /// input rules to published ports.
    pub manage_firewall: bool,
    /// Whether BPF programs may shorten the way of packets.
    pub fast_path: bool,
    /// Whether the node is already in a cluster. It then protects its own services from confined
    /// tasks without waiting for [`NodeNet::set_policies`].
    pub is_cluster_member: bool,
    /// Set if a release that ignored the host's firewall has left containers on this node.
    pub earlier_workload: Option<EarlierWorkload>,
}

/// Handle to this node's data plane. Cheap to clone.
#[derive(Clone, Debug)]
pub struct NodeNet {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    host: Host,
    records: RecordStore,
    underlay: Underlay,
    tunnel: Tunnel,
    state: Mutex<State>,
    /// Separate from `state` because firewall programs are slow. Must be locked before `state`.
    firewall: Mutex<HostFirewall>,
    /// Background tasks that delete sandboxes.
    deletion_tasks: TaskTracker,
    /// Limits the number of threads that delete sandboxes.
    deletion_slots: Semaphore,
    namespaces: NamespaceFactory,
    /// DNS sockets of new sandboxes, until [`NodeNet::open_resolver_sockets`] claims them.
    resolver_sockets: parking_lot::Mutex<BTreeMap<String, ResolverSockets>>,
    socket_holders: SocketHolders,
    port_owners_changed: Notify,
    relays: watch::Sender<BTreeSet<RelayedPort>>,
    /// See [`NodeNet::sandboxes_without_egress`].
    egress_denied: parking_lot::Mutex<BTreeSet<String>>,
}

#[derive(Debug)]
struct State {
    networks: BTreeMap<String, Network>,
    sandboxes: BTreeMap<String, SandboxState>,
    /// Sandboxes pending deletion. Each channel closes when the deletion finishes.
    deleting: BTreeMap<String, watch::Receiver<()>>,
    /// IDs of the sandboxes whose namespaces are being created.
    reserved_ids: Vec<Weak<ReservedIds>>,
    /// The requested ports of the routing mesh, including those that wait for an earlier owner.
    ingress_ports: Vec<IngressPort>,
    ingress_claims: BTreeMap<PortClaim, IngressClaim>,
    /// The handovers of the tasks' host ports by service name, or `None` until they are received.
    host_port_handovers: Option<BTreeMap<String, PortHandover>>,
    /// The published IPv6 ports that a later owner has bound.
    occupied_relays: BTreeSet<PortClaim>,
    /// Data-path addresses of the other nodes, or `None` until the node list is received.
    peer_addresses: Option<BTreeSet<Ipv4Addr>>,
    peer_claims: PeerClaims,
    policy: PolicyState,
    /// The input rules of the host's firewall, and the ports that they do not apply to.
    input_rules: Arc<InputRules>,
    kept_ports: BTreeSet<KeptPort>,
    forwarding: Forwarding,
    fast_path: FastPath,
    /// Conntrack table of the host namespace.
    conntrack: ConntrackTable,
    /// Connection to nftables in the host namespace.
    nftables: Nftables,
    /// Most recently committed host rules, or `None` if unknown.
    committed_rules: Option<HostRules>,
    /// Validity of the last repair of the host namespace.
    watch: Watch,
    /// Cached result of [`NodeNet::host_routes`].
    host_routes: (Watch, Vec<Ipv4Net>),
    /// See [`NodeNet::enable_host_alias`].
    is_host_alias_enabled: bool,
}

/// Source of the current state that a table is compared against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Baseline {
    /// The cached result of the last apply, if available.
    Cached,
    /// The state read from the kernel.
    Kernel,
}

/// Runtime state of a local sandbox.
#[derive(Debug)]
struct SandboxState {
    record: SandboxRecord,
    /// Open namespace handle, retained so that the namespace can be pinned again. `None` until the
    /// namespace is created.
    ns: Option<NetNs>,
    /// Whether this daemon has fully created or verified the sandbox.
    ready: bool,
    /// Subnets that the container has routes to, keyed by network ID. A network has no entry if a
    /// previous daemon created its routes.
    routed_subnets: BTreeMap<String, Vec<Ipv4Net>>,
    reservations: Vec<Reservation>,
    /// Validity of the last repair.
    watch: Watch,
}

impl SandboxState {
    /// Creates the state for a sandbox that has no kernel resources yet.
    fn new(record: SandboxRecord) -> Self {
        Self {
            record,
            ns: None,
            ready: false,
            routed_subnets: BTreeMap::new(),
            reservations: vec![],
            watch: Watch::default(),
        }
    }
}

impl NodeNet {
    /// Reconciles a network's namespace, links, routes and rules on this node with `table`.
    ///
    /// If the previous table was applied successfully, only the difference is applied, and external
    /// modifications are left for [`NodeNet::repair`]. Connections to endpoints that are no longer
    /// listed are terminated. All other connections are preserved.
    pub async fn apply(&self, table: NetworkTable) -> Result<ApplyResult> {
        table.validate()?;
        let table = Arc::new(table);

        let mut state = self.inner.state.lock().await;
        let mut changes = Changes::default();
        let forwarded_before = state.forwarded_families();
        self.reconcile(&mut state, &table, Baseline::Cached, &mut changes).await?;
        self.set_host_rules(&mut state, &mut changes).await?;
        let mtu = state.network(&table.id)?.record.mtu;
        let has_new_family = state.forwarded_families() != forwarded_before;
        drop(state);

        // The firewall's lock must be taken before the state's, so the state is released first.
        if has_new_family {
            self.update_firewall().await;
        }
        Ok(ApplyResult { change_count: changes.total_count(), mtu })
    }

    /// Reconciles the network's namespace and its contents with `table`.
    async fn reconcile(
        &self,
        state: &mut State,
        table: &Arc<NetworkTable>,
        baseline: Baseline,
        changes: &mut Changes,
    ) -> Result<()> {
        // Take the cached state, so that the next apply reads from the kernel if any later step
        // fails.
        let cached =
            state.networks.get_mut(&table.id).and_then(|network| network.kernel_state.take());
        let is_record_unchanged = self.open_network(state, table, changes).await?;

        // The incremental update fails if another process has removed an object that it depends on.
        // The kernel's state is then read instead.
        let mut updated = None;
        if let Some(cached) = cached
            && is_record_unchanged
            && baseline == Baseline::Cached
        {
            let network = state.network_mut(&table.id)?;
            updated = network.update_routing(table, cached, changes).await.ok();
        }
        let (current, replaced) = match updated {
            Some(updated) => updated,
            None => match self.reconcile_kernel(state, table, changes).await {
                // An object may also disappear right after it was read, so retry once.
                Err(NetError::Kernel { .. }) => {
                    self.reconcile_kernel(state, table, changes).await?
                }
                result => result?,
            },
        };

        let network = state.network_mut(&table.id)?;
        if table.encrypted
            && let Some(device) = current.interfaces.vxlan
        {
            self.inner.tunnel.set_network(table, (device, network.ns().clone())).await?;
        }
        network.table = Some(Arc::clone(table));

        // The order matters: the new routes exist, so the rules can switch to them. The old routes
        // are removed only once no rule leads to them.
        state.set_network_rules(&table.id, changes).await?;
        let network = state.network_mut(&table.id)?;
        network.remove_replaced(replaced, &current, changes).await?;
        network.kernel_state = Some(current);
        state.fast_path.invalidate_flows();
        Ok(())
    }

    /// Reconciles links, addresses and routing with `table`, starting from the kernel's state.
    async fn reconcile_kernel(
        &self,
        state: &mut State,
        table: &NetworkTable,
        changes: &mut Changes,
    ) -> Result<(KernelState, ReplacedState)> {
        let mut links = state.network(&table.id)?.links.list().await?;

        // The repairs may create links, which makes the list outdated.
        let initial_change_count = changes.total_count();
        self.repair_veths(state, &table.id, &links, changes).await?;
        self.update_container_routes(state, &table.id, changes).await?;
        if changes.total_count() > initial_change_count {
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

    /// Removes a network and all of its resources, if it exists. Returns [`NetError::NetworkInUse`]
    /// if a sandbox is attached.
    pub async fn remove_network(&self, network_id: &str) -> Result<()> {
        validate_id("network", network_id)?;
        self.wait_for_network_deletions(network_id).await;

        let mut state = self.inner.state.lock().await;
        if let Some(sandbox_id) = state.attached_sandbox(network_id) {
            let network = network_id.to_owned();
            return Err(NetError::NetworkInUse { network, sandbox: sandbox_id });
        }

        let Some(network) = state.networks.remove(network_id) else { return Ok(()) };
        self.set_host_rules(&mut state, &mut Changes::default()).await?;
        let vni = network.record.vni;
        let encrypted = network.record.encrypted;
        network.remove(&self.inner.host, &self.inner.records.network_pin(network_id)).await?;
        if encrypted {
            self.inner.tunnel.remove_network(vni).await?;
        }
        self.inner.records.delete_network(network_id).await?;

        if state.networks.is_empty() {
            drop(state);
            self.update_firewall().await;
        }
        Ok(())
    }

    /// Returns the IDs of the networks on this node.
    pub async fn network_ids(&self) -> Vec<String> {
        self.inner.state.lock().await.networks.keys().cloned().collect()
    }

    /// Opens the namespace of a network, if it exists. Does not wait for changes that are being
    /// applied.
    pub fn network_namespace(&self, network_id: &str) -> Option<NetNs> {
        validate_id("network", network_id).ok()?;
        let pin = self.inner.records.network_pin(network_id);
        let ns = NetNs::open(&pin).ok()?;
        // The file may be a mount point on which no namespace is pinned.
        if crate::kernel::netns::is_pinned(&pin) { Some(ns) } else { None }
    }

    /// Returns the MTU of the link with the data-path address.
    pub async fn underlay_mtu(&self) -> Result<u32> {
        // The lock protects the host's netlink connection, which serves only one dump at a time.
        let _guard = self.inner.state.lock().await;
        self.inner.underlay.mtu(&self.inner.host.links).await
    }

    /// Waits for all pending sandbox deletions. If the process exits first, the next daemon deletes
    /// the sandboxes.
    pub async fn wait_for_deletions(&self) {
        let pending: Vec<_> = self.inner.state.lock().await.deleting.values().cloned().collect();
        for mut done in pending {
            // No values are sent on the channel. `changed` fails once it is closed.
            while done.changed().await.is_ok() {}
        }
    }

    /// Opens a network or updates its record. Returns whether the record was unchanged.
    async fn open_network(
        &self,
        state: &mut State,
        table: &NetworkTable,
        changes: &mut Changes,
    ) -> Result<bool> {
        if let Some(other) = state.networks.values().find(|network| network.conflicts_with(table)) {
            return Err(NetError::Invalid(format!(
                "VNI {} of network {} is already used by network {}",
                table.vni, table.id, other.record.id
            )));
        }

        if table.vni != 0 && !table.encrypted && self.inner.host.endpoint().address.is_ipv6() {
            return Err(NetError::Invalid(format!(
                "network {} is unencrypted, which requires IPv4 between the nodes: recreate it \
                 without --opt encrypted=false",
                table.name
            )));
        }

        let is_new = !state.networks.contains_key(&table.id);
        let mtu = self.inner.underlay.container_mtu(&self.inner.host.links, table, is_new).await?;
        let egress_mtu = self.inner.underlay.egress_limit(table, mtu).await;
        let has_host_alias = !table.internal && self.can_use_host_alias(state).await?;
        let new_record = |slot| NetworkRecord {
            egress_mtu,
            has_host_alias,
            ..NetworkRecord::new(table, mtu, slot)
        };

        if let Some(network) = state.networks.get_mut(&table.id) {
            if network.ns().pin(&self.inner.records.network_pin(&table.id))? {
                changes.record(ObjectKind::Namespace, &table.id);
            }

            if !has_host_alias {
                network.remove_host_alias(&self.inner.host).await?;
            }

            let record = new_record(network.record.slot);
            let is_unchanged = record == network.record;
            if !is_unchanged {
                self.inner.records.update_network(&record).await?;
                network.record = record;
            }
            return Ok(is_unchanged);
        }

        let used_slots = state.networks.values().map(|network| network.record.slot).collect();
        let slot = uplink::allocate_slot(&used_slots)?;
        let record = new_record(slot);
        self.inner.records.save_network(&record).await?;

        let pin = self.inner.records.network_pin(&table.id);
        let network = Network::open(record, &pin).await?;
        state.networks.insert(table.id.clone(), network);
        changes.record(ObjectKind::Namespace, &table.id);
        Ok(false)
    }
}

impl Network {
    /// Returns whether `table` describes a different network with the same VNI.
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

    fn ingress_network_id(&self) -> Option<String> {
        let ingress = self.networks.values().find(|network| network.record.ingress)?;
        Some(ingress.record.id.clone())
    }

    /// Returns the ID of any sandbox that is attached to the network.
    fn attached_sandbox(&self, network: &str) -> Option<String> {
        let sandbox =
            self.sandboxes.values().find(|sandbox| sandbox.record.is_attached_to(network))?;
        Some(sandbox.record.id.clone())
    }

    /// Returns the link name and attachment of each local container on the network, keyed by
    /// address.
    fn local_containers(&self, network: &str) -> BTreeMap<Ipv4Addr, (String, Attachment)> {
        let mut links = BTreeMap::new();
        for sandbox in self.sandboxes.values() {
            for attachment in sandbox.record.attachments() {
                if attachment.network_id == network
                    && let Ok(address) = require_ipv4("address", attachment.address)
                {
                    let name = naming::veth(network, &sandbox.record.id);
                    links.insert(address, (name, attachment.clone()));
                }
            }
        }
        links
    }

    /// Returns the veth links in the network's namespace that belong to neither an existing sandbox
    /// nor one pending deletion.
    fn stray_veths(&self, network: &str, links: &[Link]) -> Vec<String> {
        let ids = self.sandboxes.keys().chain(self.deleting.keys());
        let expected: BTreeSet<String> = ids.map(|id| naming::veth(network, id)).collect();

        links
            .iter()
            .filter(|link| {
                link.name.starts_with(naming::VETH_PREFIX) && !expected.contains(&link.name)
            })
            .map(|link| link.name.clone())
            .collect()
    }

    /// Applies a network's rules if its table is available.
    async fn set_network_rules(&mut self, id: &str, changes: &mut Changes) -> Result<()> {
        let network = self.network(id)?;
        let Some(table) = &network.table else { return Ok(()) };

        let host_ports =
            self.sandboxes.values().flat_map(|sandbox| &sandbox.record.ports).collect();
        let node = NodeRuleInputs {
            ingress_ports: &self.ingress_ports,
            host_ports,
            internal_containers: self.internal_containers(),
            policy: self.policy_rules(&network.record, table),
        };
        let rules = ruleset(&network.record, table, node);
        self.network_mut(id)?.set_rules(rules, changes).await?;
        let result = self.end_unconfined_connections(id).await;
        self.fast_path.invalidate_flows();
        result
    }
}

#[cfg(test)]
mod tests;
