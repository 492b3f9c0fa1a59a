//! Reconciles the node's networks with its assignments. One loop applies network tables, DNS
//! records and published ports when the assignments change, and another monitors the host. This
//! module also connects the tasks' sandboxes to their networks.
//!
//! A *sandbox* is the network namespace of a container. A *table* is the data plane's complete
//! configuration of an overlay or bridge network: its subnets, peers and virtual IPs. Other
//! networks, such as macvlan, have no table and are set up *on demand*, when a task attaches.

pub(crate) mod assignment_cache;
mod attachments;
mod changes;
pub mod connections;
pub(crate) mod dns;
pub(crate) mod down_nodes;
pub mod drain;
mod floating;
pub(crate) mod flows;
pub(crate) mod host_network;
pub(crate) mod inline_encryption;
pub mod interface;
pub mod listeners;
mod paths;
pub mod plan;
pub(crate) mod policy;
mod port_handover;
mod refcount;
mod repair;
pub(crate) mod requests;
mod tunnel_keys;
mod vxlan_paths;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use parking_lot::Mutex;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{
    DnsConfig, Network, NetworkAssignment, NetworkPolicyAssignment, Node, PortHandover, Service,
    Task, TunnelKey,
};
use swarm_overlay_net::kernel::netns::NetNs;
use swarm_overlay_net::{
    Attachment, HostPort, Member, NODE_LOCAL_PREFIX, NetError, NetworkTable, NodeNet, Sandbox,
    SilentPorts, TunnelPaths, UsernsConfig,
};
use swarm_sandbox::network::default_network_id;
use swarm_sandbox::{AddressRequest, PortRange, SandboxConfig, SandboxError, Sandboxes};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

pub use self::host_network::HostNetwork;
use crate::assignment::{Assignments, ById};
use crate::attachment_set::AttachmentSet;
use crate::networks::assignment_cache::AssignmentCache;
use crate::networks::attachments::OnDemandNetwork;
use crate::networks::changes::Changes;
use crate::networks::down_nodes::DownNodes;
use crate::networks::drain::AppliedVersion;
use crate::networks::plan::PlanError;
use crate::networks::refcount::{NETWORK_TIMEOUT, NetworkRefs};

/// Interval at which failed updates are retried, unused networks are removed and the tunnel process
/// is checked.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);
/// Interval at which unchanged assignments are applied again if no update has failed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

/// Most recently applied state, used to apply only the differences.
#[derive(Default)]
struct LastApplied {
    dns_records: HashMap<IdBuf<Network>, dns::zone::NetworkRecords>,
    tables: HashMap<IdBuf<Network>, NetworkTable>,
    policies: policy::ParsedPolicies,
    /// Networks that were in use when their table failed to apply. Their rules may still select
    /// tasks that the assignments have removed.
    outdated: BTreeSet<IdBuf<Network>>,
    /// The nodes whose tasks the tables and the DNS records avoid.
    unreachable: paths::Unreachable,
    down_nodes: DownNodes,
    /// Version of the assignments and time of the last apply. `None` forces the next one.
    completed: Option<(AppliedVersion, Instant)>,
    /// The assignments of the last apply, unless a part of it failed, and the time of the last one
    /// that included all networks.
    baseline: Option<(Assignments, Instant)>,
}

impl LastApplied {
    /// Returns whether applying `assignments`, which takes time proportional to the size of the
    /// cluster, can be skipped.
    fn is_current(&self, assignments: &Assignments) -> bool {
        self.completed.as_ref().is_some_and(|(version, applied_at)| {
            *version == AppliedVersion::of(assignments) && applied_at.elapsed() < RESYNC_INTERVAL
        })
    }
}

/// Manages this node's networks. Clones share the same state.
#[derive(Clone)]
pub struct Networks {
    shared: Arc<Shared>,
}

struct Shared {
    net: NodeNet,
    node_id: IdBuf<Node>,
    listen_addr: Option<SocketAddr>,
    join_addresses: Vec<IpAddr>,
    sandboxes: Sandboxes,
    /// The networks that are up, and the tasks that use each.
    ref_counts: NetworkRefs,
    /// Version of the assignments that was last applied.
    applied: watch::Sender<AppliedVersion>,
    /// The network policies that the data plane has received.
    policies: watch::Sender<ById<Service, NetworkPolicyAssignment>>,
    /// The handovers that new host ports get, by service name.
    host_port_handovers: watch::Sender<BTreeMap<String, PortHandover>>,
    /// See [`Networks::applied_port_handovers`].
    applied_handovers: Mutex<BTreeMap<String, PortHandover>>,
    /// This node's public keys for encrypted networks.
    tunnel_keys: watch::Sender<Vec<TunnelKey>>,
    host_network: watch::Sender<HostNetwork>,
    /// The peers without a direct tunnel.
    paths: watch::Sender<TunnelPaths>,
    vxlan_targets: watch::Sender<vxlan_paths::Targets>,
    silent_peers: Mutex<vxlan_paths::SilentPeers>,
    floating: watch::Sender<floating::FloatingConfig>,
    session_lost: Notify,
    /// Networks that have no table, so the data plane does not track them.
    on_demand: Mutex<BTreeMap<IdBuf<Network>, OnDemandNetwork>>,
    internal_network_ids: Mutex<BTreeSet<IdBuf<Network>>>,
    ingress_network_id: Mutex<Option<IdBuf<Network>>>,
    /// Ports of the HTTP proxy, if this node runs it.
    proxy_ports: Mutex<Vec<u16>>,
    attachments: AttachmentSet,
    /// Signals that the assignments must be applied again.
    reapply: Notify,
    cancel: CancellationToken,
}

/// A network and the task's address in it, or `None` if this node allocates the address.
pub type NetworkAddress = (IdBuf<Network>, Option<Ipv4Addr>);

/// Configuration of a task's network namespace.
#[derive(Debug, Clone, Default)]
pub struct SandboxSpec {
    /// The networks to which the task is attached.
    pub attachments: Vec<NetworkAddress>,
    /// The networks in `attachments` that were added after the task was assigned to this node.
    pub dynamic_networks: BTreeSet<IdBuf<Network>>,
    /// Interface settings by network ID.
    pub interfaces: BTreeMap<IdBuf<Network>, swarm_api::InterfaceConfig>,
    /// Static IPv6 addresses by network ID.
    pub static_ipv6: BTreeMap<IdBuf<Network>, Ipv6Addr>,
    /// The container's private user namespace, which owns the sandbox.
    pub userns: Option<UsernsConfig>,
    /// The kind of address that the task needs on the `bridge` network, if any.
    pub bridge_address: Option<AddressRequest>,
    /// Host ports forwarded to the task.
    pub host_ports: Vec<HostPort>,
    /// Ports that use the PROXY protocol, as pairs of target port and published address.
    pub proxy_protocol_ports: Vec<(u16, SocketAddrV4)>,
    /// Name of the task's stack, or `None` if the task is not part of a stack.
    pub stack: Option<String>,
    pub dns: DnsConfig,
    /// The task's service, whose network policy applies.
    pub member: Member,
    /// Whether the sandbox was created by a previous daemon, in which case it is restored without
    /// waiting for the managers.
    pub resumed: bool,
}

/// Configuration for [`Networks`].
pub(crate) struct NetworksConfig {
    pub net: NodeNet,
    pub node_id: IdBuf<Node>,
    /// Address at which other nodes reach the cluster port, unless it is a host name.
    pub listen_addr: Option<SocketAddr>,
    pub join_addresses: Vec<IpAddr>,
    pub attachments: AttachmentSet,
    pub sandboxes: Sandboxes,
    pub cancel: CancellationToken,
}

/// Error returned when a sandbox cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum NetworksError {
    /// The last attempt to set up the network on this node failed.
    #[error("network {network}: {error}")]
    Apply { network: IdBuf<Network>, error: Arc<ApplyError> },
    #[error(
        "network {network}: address {address} is not in any of the network's subnets on this node"
    )]
    AddressOutsideSubnets { network: IdBuf<Network>, address: Ipv4Addr },
    #[error("network {network}: not assigned to this node within {NETWORK_TIMEOUT:?}")]
    NotAssigned { network: IdBuf<Network> },
    /// No address could be allocated in a network that each node configures for itself.
    #[error("network {network}: {error}")]
    Instance { network: String, error: Box<SandboxError> },
    #[error(transparent)]
    Net(#[from] NetError),
    #[error(transparent)]
    Sandbox(#[from] SandboxError),
}

/// Error returned when an assigned network cannot be set up on this node.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error("network {0} is encrypted, but this node has no keys yet")]
    NoKeys(String),
    #[error(transparent)]
    Plan(#[from] PlanError),
    #[error(transparent)]
    Net(#[from] NetError),
}

impl Networks {
    pub(crate) fn new(config: NetworksConfig) -> Self {
        let NetworksConfig {
            net,
            node_id,
            listen_addr,
            join_addresses,
            attachments,
            sandboxes,
            cancel,
        } = config;
        let shared = Shared {
            net,
            node_id,
            listen_addr,
            join_addresses,
            sandboxes,
            ref_counts: NetworkRefs::default(),
            applied: watch::Sender::default(),
            policies: watch::Sender::default(),
            host_port_handovers: watch::Sender::default(),
            applied_handovers: Mutex::default(),
            tunnel_keys: watch::Sender::default(),
            host_network: watch::Sender::default(),
            paths: watch::Sender::default(),
            vxlan_targets: watch::Sender::default(),
            silent_peers: Mutex::default(),
            floating: watch::Sender::default(),
            session_lost: Notify::new(),
            on_demand: Mutex::default(),
            internal_network_ids: Mutex::default(),
            ingress_network_id: Mutex::default(),
            proxy_ports: Mutex::default(),
            attachments,
            reapply: Notify::new(),
            cancel,
        };
        Self { shared: Arc::new(shared) }
    }

    /// Returns the node's sandboxes, which are shared with standalone containers.
    pub fn sandboxes(&self) -> &Sandboxes {
        &self.shared.sandboxes
    }

    /// Waits until a network and its DNS records are set up on this node and the network contains
    /// `address`.
    pub(crate) async fn wait_ready(
        &self,
        id: &Id<Network>,
        address: Ipv4Addr,
    ) -> Result<(), NetworksError> {
        self.shared.ref_counts.wait_ready(&[(id.to_owned(), address)]).await
    }

    /// Subscribes to the version of the assignments applied to the kernel and the resolvers.
    pub fn applied(&self) -> watch::Receiver<AppliedVersion> {
        self.shared.applied.subscribe()
    }

    /// Opens the namespace of the ingress network, if that network is set up.
    pub(crate) fn ingress_namespace(&self, assignments: &Assignments) -> Option<NetNs> {
        let id = assignments.ingress()?.id();
        let is_up = matches!(self.shared.ref_counts.outcomes().get(id), Some(Ok(_)));
        if !is_up {
            return None;
        }
        self.shared.net.network_namespace(id)
    }

    /// Subscribes to this node's public keys for encrypted networks.
    pub fn tunnel_keys(&self) -> watch::Receiver<Vec<TunnelKey>> {
        self.shared.tunnel_keys.subscribe()
    }

    /// Applies cached assignments, which remain in effect until the managers send new ones.
    pub async fn restore(&self, cached: &Assignments) {
        self.apply(cached, &mut LastApplied::default()).await;
    }

    /// Applies assignment changes and monitors the host until canceled. The networks are left in
    /// place on exit.
    pub async fn run(
        self,
        assignments: watch::Receiver<Option<Arc<Assignments>>>,
        cache: AssignmentCache,
    ) {
        // The other loops end when the apply loop does.
        let shutdown = CancellationToken::new();
        let watched = assignments.clone();
        let apply = async {
            self.apply_loop(assignments, cache).await;
            shutdown.cancel();
        };

        tokio::join!(
            apply,
            self.watch_host(watched, &shutdown),
            shutdown.run_until_cancelled(self.watch_paths()),
            shutdown.run_until_cancelled(self.watch_vxlan_paths()),
            shutdown.run_until_cancelled(self.run_floating_addresses())
        );
    }

    async fn apply_loop(
        &self,
        mut assignments: watch::Receiver<Option<Arc<Assignments>>>,
        cache: AssignmentCache,
    ) {
        let mut last_applied = LastApplied::default();
        let cache = Arc::new(Mutex::new(cache));

        loop {
            let latest = assignments.borrow_and_update().clone();
            match latest {
                Some(latest) if last_applied.is_current(&latest) => {
                    self.remove_stale(&latest, &mut last_applied).await;
                    self.apply_tunnel_keys(&latest).await;
                }
                Some(latest) => {
                    write_cache(&cache, &latest).await;
                    self.remove_stale(&latest, &mut last_applied).await;
                    self.apply(&latest, &mut last_applied).await;
                    if last_applied.outdated.is_empty() {
                        self.report_applied(&latest);
                    }
                }
                None => self.reapply_cached(&cache, &mut last_applied).await,
            }

            // Cached assignments are not applied again to end a grace period. Their first table has
            // kept no earlier routes.
            let has_assignments = assignments.borrow().is_some();
            let grace_end = last_applied.down_nodes.next_deadline().filter(|_| has_assignments);
            tokio::select! {
                () = self.shared.cancel.cancelled() => break,
                changed = assignments.changed() => if changed.is_err() { break },
                () = self.shared.reapply.notified() => {}
                () = sleep_until(grace_end.unwrap_or_else(Instant::now)), if grace_end.is_some() => {}
                () = sleep(REPAIR_INTERVAL) => continue,
            }
            // Something has changed, so force the next iteration to apply everything. The repair
            // timer skips this line: it causes a full apply only if the last one failed or is older
            // than `RESYNC_INTERVAL`.
            last_applied.completed = None;
        }
    }

    /// Applies the cached assignments again if a path has failed or recovered, for a daemon that
    /// has not reached a manager since it started.
    async fn reapply_cached(
        &self,
        cache: &Arc<Mutex<AssignmentCache>>,
        last_applied: &mut LastApplied,
    ) {
        if self.unreachable() == last_applied.unreachable {
            return;
        }

        let cache = cache.clone();
        if let Ok(Some(cached)) = tokio::task::spawn_blocking(move || cache.lock().read()).await {
            self.apply(&cached, last_applied).await;
        }
    }

    /// Publishes the version of `assignments`, for which stopping tasks wait. A network that has
    /// never worked forwards nothing, so its failure does not withhold the version.
    fn report_applied(&self, assignments: &Assignments) {
        let applied = AppliedVersion::of(assignments);
        self.shared.applied.send_if_modified(|current| {
            let is_different = *current != applied;
            *current = applied;
            is_different
        });
    }

    /// Applies the differences from the previously applied state.
    async fn apply(&self, assignments: &Assignments, last_applied: &mut LastApplied) {
        // Constant changes keep the repair timer from expiring, so they also cause a full apply at
        // its interval. The keys of the tunnels rotate in it.
        let unreachable = self.unreachable();
        let has_grace_ended = last_applied.down_nodes.update(assignments, Instant::now());
        let baseline = last_applied.baseline.take().filter(|(_, applied_all_at)| {
            applied_all_at.elapsed() < REPAIR_INTERVAL
                && unreachable == last_applied.unreachable
                && !has_grace_ended
                && !self.shared.tunnel_keys.borrow().is_empty()
        });
        let (changes, applied_all_at) = match &baseline {
            Some((previous, time)) => (Changes::between(previous, assignments), *time),
            None => (Changes::All, Instant::now()),
        };
        last_applied.unreachable = unreachable;

        if changes == Changes::All {
            self.apply_tunnel_keys(assignments).await;
        }

        *self.shared.internal_network_ids.lock() = assignments
            .networks
            .values()
            .filter(|network| network.spec.as_ref().is_some_and(|spec| spec.internal))
            .map(|network| network.id().to_owned())
            .collect();
        *self.shared.ingress_network_id.lock() =
            assignments.ingress().map(|network| network.id().to_owned());
        *self.shared.proxy_ports.lock() = assignments.proxy_ports().into_iter().flatten().collect();

        let for_dns = last_applied.unreachable.for_dns(assignments);

        last_applied.outdated.retain(|id| assignments.networks.contains_key(id));

        // Policies come first, so that no new endpoint is routed before it is restricted.
        let mut is_complete = true;
        let policies = last_applied.policies.update(assignments);
        let ingress_ports = plan::ingress_ports(assignments, &policies);
        if let Err(error) = self.apply_policies(assignments, policies).await {
            is_complete = false;
            tracing::warn!(%error, "failed to apply network policies");
        }

        let handed_over = self.apply_host_port_handovers(assignments).await;
        if let Err(error) = &handed_over {
            is_complete = false;
            tracing::warn!(%error, "failed to hand over host ports");
        }

        for network in assignments.networks.values().filter(|n| changes.includes(n.id())) {
            let outcome = self.apply_network(assignments, network, last_applied).await;
            is_complete &= outcome.is_ok();

            // Update the DNS records after the network's table, so that no name resolves to an
            // address without a route. A failure is retried after `REPAIR_INTERVAL`.
            if let Err(error) = self.apply_dns_records(&for_dns, network, last_applied).await {
                is_complete = false;
                tracing::warn!(
                    network = %network.id, %error,
                    "failed to update DNS records of network"
                );
            }

            self.shared.ref_counts.set_result(network.id(), outcome.map_err(Arc::new));
        }

        let published = self.shared.net.set_ingress(ingress_ports).await;
        if let Err(error) = &published {
            is_complete = false;
            tracing::warn!(%error, "failed to apply published ports");
        }
        self.sandboxes().update_relays().await;
        if handed_over.is_ok() && published.is_ok() {
            self.report_port_handovers(assignments);
        }
        self.configure_floating_addresses(assignments);
        self.shared
            .vxlan_targets
            .send_replace(vxlan_paths::targets(assignments, last_applied.tables.values()));

        last_applied.baseline = is_complete.then(|| (assignments.clone(), applied_all_at));
        last_applied.completed = if is_complete {
            Some((AppliedVersion::of(assignments), Instant::now()))
        } else {
            None
        };
    }

    /// Removes networks that are no longer assigned. Must run before new networks are applied,
    /// because they may reuse a VNI.
    async fn remove_stale(&self, assignments: &Assignments, last_applied: &mut LastApplied) {
        if let Err(error) = self.sandboxes().remove_unused_instances().await {
            tracing::warn!(%error, "failed to remove unused network instances");
        }

        let mut existing = self.shared.net.network_ids().await;
        existing.extend(self.sandboxes().dns().networks().await);
        existing.retain(|id| !id.starts_with(NODE_LOCAL_PREFIX));

        for id in existing.into_iter().map(IdBuf::new) {
            let is_needed =
                assignments.networks.contains_key(&id) || self.shared.attachments.uses_network(&id);
            if is_needed {
                continue;
            }
            // A task that is still stopping may reference a network that is no longer assigned.
            if !self.shared.ref_counts.try_mark_removed(&id) {
                continue;
            }

            last_applied.dns_records.remove(&id);
            last_applied.tables.remove(&id);
            let was_on_demand = self.shared.on_demand.lock().remove(&id).is_some();
            if was_on_demand && let Err(error) = self.sandboxes().release_parents().await {
                tracing::warn!(network = %id, %error, "failed to remove parent interface");
            }
            if let Err(error) = self.sandboxes().dns().remove_zone(&id).await {
                tracing::warn!(network = %id, %error, "failed to remove DNS records of network");
            }
            if let Err(error) = self.shared.net.remove_network(&id).await {
                tracing::warn!(network = %id, %error, "failed to remove network");
            }
        }
    }

    /// Applies a network's table, or records a network that has none. Returns its subnets.
    async fn apply_network(
        &self,
        assignments: &Assignments,
        network: &NetworkAssignment,
        last_applied: &mut LastApplied,
    ) -> Result<Vec<Ipv4Net>, ApplyError> {
        if let Some(on_demand) = OnDemandNetwork::parse(network)? {
            let subnets = on_demand.subnets();
            self.shared.on_demand.lock().insert(network.id().to_owned(), on_demand);
            return Ok(subnets);
        }

        let mut table = plan::network_table(assignments, network, &self.shared.node_id)?;
        let unreachable = last_applied.unreachable.on(network);
        if let Some(previous) = last_applied.tables.get(network.id()) {
            last_applied.down_nodes.keep_routes(&mut table, previous, assignments, unreachable);
        }
        last_applied.down_nodes.remove_lost_backends(&mut table, unreachable);
        last_applied.down_nodes.remove_lost_routes(&mut table, assignments, unreachable);
        paths::avoid_unreachable(&mut table, unreachable);
        last_applied.down_nodes.release_unanswered(&mut table);

        // Keys are lost in a reboot. Until the managers send the secret for new ones, a cached
        // network connects only the tasks of this node.
        let lacks_keys = table.encrypted && self.shared.tunnel_keys.borrow().is_empty();
        if lacks_keys {
            if assignments.session_id.is_some() {
                return Err(ApplyError::NoKeys(table.name));
            }
            let peers = assignments.peers.values().map(|peer| peer.id.clone()).collect();
            paths::avoid_unreachable(&mut table, &peers);
        }

        if last_applied.tables.get(network.id()) == Some(&table) {
            return Ok(table.subnets().collect());
        }

        // After a failure, the kernel may match neither table, so the next call must not be
        // skipped.
        let was_in_use = last_applied.tables.remove(network.id()).is_some();
        if let Err(error) = self.shared.net.apply(table.clone()).await {
            if was_in_use {
                last_applied.outdated.insert(network.id().to_owned());
            }
            tracing::warn!(
                network = %table.id, name = %table.name, %error,
                "failed to apply network configuration"
            );
            return Err(error.into());
        }

        last_applied.outdated.remove(network.id());
        let subnets = table.subnets().collect();
        if !lacks_keys {
            last_applied.tables.insert(network.id().to_owned(), table);
        }
        Ok(subnets)
    }

    /// Creates a task's network namespace, restores it after a restart, or updates its attachments.
    pub async fn ensure_sandbox(
        &self,
        task_id: &Id<Task>,
        spec: SandboxSpec,
    ) -> Result<Sandbox, NetworksError> {
        let ids: BTreeSet<_> = spec.attachments.iter().map(|(id, _)| id.clone()).collect();
        // Add the new references now, but drop the old ones only after the sandbox has left those
        // networks, so that they are not removed while it is still attached.
        self.shared.ref_counts.acquire(task_id, &ids);
        if !spec.resumed {
            // The address is missing if this node allocates it. `wait_ready` knows no subnets for
            // such a network and ignores the address, so a placeholder is sufficient.
            let targets: Vec<_> = spec
                .attachments
                .iter()
                .map(|(id, address)| (id.clone(), address.unwrap_or(Ipv4Addr::UNSPECIFIED)))
                .collect();
            self.shared.ref_counts.wait_ready(&targets).await?;
        }

        let mut attachments = self.resolve_attachments(task_id, &spec).await?;
        if let Some(request) = spec.bridge_address {
            let bridge = self.sandboxes().default_network().await?;
            let address = self.sandboxes().allocate_address(&bridge.id, task_id, request).await?;
            attachments.push(Attachment::new(bridge.data_plane_id(), address));
        }
        // Put macvlan and ipvlan networks last, because host ports work only if the default route
        // uses one of the other networks.
        attachments.sort_by_key(|attachment| attachment.lan.is_some());

        let ports = spec.host_ports.iter().copied().map(PortRange::from).collect();
        let config = SandboxConfig {
            attachments,
            ports,
            userns: spec.userns.clone(),
            member: Some(spec.member.clone()),
            confined: false,
        };
        let sandbox = self.sandboxes().ensure(task_id, config).await?;

        // A network that the task has left may now be unused, which the apply loop checks.
        if self.shared.ref_counts.replace(task_id, ids) {
            self.shared.reapply.notify_one();
        }

        self.sandboxes().serve_dns(task_id, self.resolver_config(&spec)).await?;
        self.start_proxy_relays(task_id, &spec.attachments, &spec.proxy_protocol_ports).await?;
        Ok(sandbox)
    }

    /// Forwards host ports to a task's existing sandbox. This is separate from creating the
    /// sandbox, because another task may hold the ports until this task starts.
    pub async fn publish_ports(
        &self,
        task_id: &Id<Task>,
        ports: &[HostPort],
    ) -> Result<Sandbox, NetworksError> {
        let sandbox = self.shared.net.publish_ports(task_id, ports).await?;
        self.sandboxes().update_relays().await;
        Ok(sandbox)
    }

    /// Returns the task's address on the default bridge, if any.
    pub fn default_bridge_address(&self, task_id: &Id<Task>) -> Option<IpAddr> {
        self.sandboxes().address(&default_network_id(), task_id).map(IpAddr::V4)
    }

    /// Makes a task that is about to stop ignore new connections. Does nothing if the task has no
    /// network namespace.
    pub async fn silence_ports(
        &self,
        task_id: &Id<Task>,
        ports: SilentPorts,
    ) -> Result<(), NetworksError> {
        match self.shared.net.silence_ports(task_id, ports).await {
            Ok(()) | Err(NetError::UnknownSandbox(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Removes a task's network namespace if it exists.
    pub async fn remove_sandbox(&self, task_id: &Id<Task>) -> Result<(), NetworksError> {
        self.sandboxes().remove(task_id).await?;
        self.shared.ref_counts.release(task_id);
        self.shared.reapply.notify_one();
        Ok(())
    }

    /// Returns the IDs of the task sandboxes that currently exist in the kernel.
    pub async fn sandbox_ids(&self) -> Vec<IdBuf<Task>> {
        let mut ids = self.shared.net.sandbox_ids().await;
        ids.retain(|id| !id.starts_with(NODE_LOCAL_PREFIX));
        ids.into_iter().map(IdBuf::new).collect()
    }
}

async fn write_cache(cache: &Arc<Mutex<AssignmentCache>>, assignments: &Arc<Assignments>) {
    let cache = cache.clone();
    let assignments = assignments.clone();

    // `write` does not panic and logs its own I/O errors.
    let _ = tokio::task::spawn_blocking(move || cache.lock().write(&assignments)).await;
}
