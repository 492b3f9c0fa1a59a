//! Scope of a pass: the full state, or the objects affected by commits since the last pass.

use std::collections::BTreeSet;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{
    Cluster, LocalVolume, Network, Node, NodeDescription, Service, Task, TaskState, Volume,
    VolumeStage,
};
use swarm_raft_store::{Action, Change, View};
use swarm_spec::volume::{claim, standby};

/// Services and nodes to reconcile.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Scope {
    /// Whether all services and nodes are reconciled.
    pub(crate) full: bool,
    pub(crate) services: BTreeSet<IdBuf<Service>>,
    /// Nodes whose network attachments may need to change.
    pub(crate) nodes: BTreeSet<IdBuf<Node>>,
    /// Whether any node may need to gain or release an address. The backlog then queues them all.
    pub(crate) all_nodes: bool,
    /// Nodes that may no longer satisfy their tasks' requirements.
    pub(crate) nodes_to_enforce: BTreeSet<IdBuf<Node>>,
    /// Changed nodes that triggered a full reconciliation.
    pub(crate) changed_nodes: BTreeSet<IdBuf<Node>>,
    /// Whether resources were freed or added, so that pending tasks should be retried.
    pub(crate) retry_waiting: bool,
    /// Whether networks need allocation.
    pub(crate) allocate_networks: bool,
    /// IDs of the volumes to reconcile. Every pass also reconciles the volumes with an operation in
    /// progress.
    pub(crate) volumes: BTreeSet<IdBuf<Volume>>,
    /// Whether all volumes are reconciled.
    pub(crate) all_volumes: bool,
    /// Services that are not reconciled, even if they are listed or the pass changes their tasks.
    pub(crate) skipped_services: BTreeSet<IdBuf<Service>>,
    /// Whether only the listed services are reconciled, and not those whose tasks the pass changes.
    pub(crate) is_isolated: bool,
}

impl Scope {
    pub(crate) fn full() -> Scope {
        Scope { full: true, ..Scope::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Scope::default()
    }

    /// Returns whether the pass may reconcile the service.
    pub(crate) fn allows_service(&self, id: &Id<Service>) -> bool {
        if self.is_isolated {
            return self.services.contains(id);
        }
        !self.skipped_services.contains(id)
    }

    /// Adds the objects affected by `change` to the scope.
    pub(crate) fn add_change(&mut self, change: &Change) {
        if let Some(task) = change.object::<Task>() {
            self.add_task_change(change.action, task, change.old());
        } else if let Some(service) = change.object::<Service>() {
            self.services.insert(service.id().to_owned());
            // Another service may be waiting for its ports or addresses.
            self.retry_waiting |= change.action != Action::Created;
            self.all_volumes |= may_lift_constraints(change.action, service, change.old());
            self.all_volumes |= may_change_standby(change.action, service, change.old());
        } else if let Some(node) = change.object::<Node>() {
            self.add_node_change(change.action, node, change.old());
        } else if let Some(cluster) = change.object::<Cluster>() {
            let is_unchanged = change.old().is_some_and(|old: &Cluster| {
                // A policy can stop running tasks, and a new version can adopt their data.
                old.spec == cluster.spec
                    && old.default_addr_pool == cluster.default_addr_pool
                    && old.stack_policies == cluster.stack_policies
                    && old.cluster_version == cluster.cluster_version
            });
            self.full |= !is_unchanged;
            // A failover may be waiting for the upgrade of a node to end.
            self.all_volumes |=
                change.old().is_some_and(|old: &Cluster| old.upgrade != cluster.upgrade);
        } else if let Some(volume) = change.object::<Volume>() {
            if change.action != Action::Updated || affects_tasks(volume, change.old()) {
                self.add_volume(volume.id());
            }
        } else if let Some(network) = change.object::<Network>() {
            self.allocate_networks = true;
            self.all_nodes |= may_affect_nodes(change.action, network, change.old());
            self.retry_waiting = true;
        }
    }

    fn add_node_change(&mut self, action: Action, node: &Node, old: Option<&Node>) {
        if let Some(old) = old {
            // A route change may free subnets.
            if host_routes(old) != host_routes(node) {
                self.allocate_networks = true;
                self.retry_waiting = true;
            }

            // The node may release addresses that pending tasks can use.
            if old.container_attachments != node.container_attachments {
                self.nodes.insert(node.id().to_owned());
                self.retry_waiting = true;
            }

            self.add_inventory_change(node, old);
        }

        if action != Action::Updated || affects_scheduling(node, old) {
            self.full = true;
            self.changed_nodes.insert(node.id().to_owned());
        }
    }

    /// Adds a volume, and the pending tasks, which may be waiting for it.
    pub(crate) fn add_volume(&mut self, id: &Id<Volume>) {
        self.volumes.insert(id.to_owned());
        self.retry_waiting = true;
    }

    /// Adds the volumes whose copies appeared on or disappeared from the node. Changes in size are
    /// ignored.
    fn add_inventory_change(&mut self, node: &Node, old: &Node) {
        /// Returns the fields of a copy that matter to reconciliation.
        fn identity(local: &LocalVolume) -> (Option<&Id<Volume>>, &str, u64, bool) {
            (local.volume_id(), &local.name, local.generation, local.external)
        }

        if old.inventory_status != node.inventory_status {
            self.all_volumes = true;
            self.retry_waiting = true;
        }
        if old.sealed_copies != node.sealed_copies {
            for copy in old.sealed_copies.iter().chain(&node.sealed_copies) {
                self.add_volume(Id::new(&copy.volume_id));
            }
        }
        if old.volumes == node.volumes {
            return;
        }

        let before: BTreeSet<_> = old.volumes.iter().map(identity).collect();
        let after: BTreeSet<_> = node.volumes.iter().map(identity).collect();
        for &(volume_id, ..) in before.symmetric_difference(&after) {
            self.retry_waiting = true;
            // An unmanaged volume has no ID.
            if let Some(volume_id) = volume_id {
                self.volumes.insert(volume_id.to_owned());
            }
        }
    }

    fn add_task_change(&mut self, action: Action, task: &Task, old: Option<&Task>) {
        self.services.insert(task.service_id().to_owned());

        let detached = old.is_some_and(|o| o.networks.len() > task.networks.len());
        let frees_resources = action == Action::Removed
            || detached
            || (task.is_terminal() && old.is_some_and(|o| !o.is_terminal()));
        if frees_resources && let Some(node_id) = task.node_id() {
            self.nodes.insert(node_id.to_owned());
        }
        self.retry_waiting |= frees_resources;
        // The last standby refresh of a host shutdown waits for the volume's tasks to stop.
        if frees_resources {
            self.volumes.extend(task.volumes.iter().map(|binding| binding.volume_id().to_owned()));
        }

        // A stateful task that has started restores the disruption budget, which preemption needs.
        let has_started = task.state() == TaskState::Running
            && old.is_some_and(|old| old.state() != TaskState::Running);
        self.retry_waiting |= has_started && !task.volumes.is_empty();
    }

    /// Returns the IDs of the services to reconcile. A full scope includes deleted services that
    /// still have tasks.
    pub(crate) fn services(&self, view: &View) -> BTreeSet<IdBuf<Service>> {
        if !self.full {
            return self.services.clone();
        }
        let owners = view.first_task_per_service().map(|t| t.service_id());
        view.all::<Service>().map(|s| s.id()).chain(owners).map(Id::to_owned).collect()
    }

    /// Returns the nodes that may need attachment changes.
    pub(crate) fn nodes(&self, view: &View) -> BTreeSet<IdBuf<Node>> {
        if !self.full {
            return self.nodes.union(&self.nodes_to_enforce).cloned().collect();
        }
        view.all::<Node>().map(|n| n.id().to_owned()).collect()
    }

    /// Returns the IDs of the volumes to reconcile, including removed volumes.
    pub(crate) fn volumes(&self, view: &View) -> BTreeSet<IdBuf<Volume>> {
        let mut ids = self.volumes.clone();
        if self.full || self.all_volumes {
            ids.extend(
                view.all::<Volume>().chain(view.pending_delete()).map(|v| v.id().to_owned()),
            );
        }
        ids
    }

    pub(crate) fn nodes_to_enforce(&self, view: &View) -> BTreeSet<IdBuf<Node>> {
        if self.full { self.nodes(view) } else { self.nodes_to_enforce.clone() }
    }
}

/// Returns whether the change of a network can affect the attachments of nodes. A new network, until
/// it has its first subnet, has no tasks that need one. Nodes join only ingress without a task.
fn may_affect_nodes(action: Action, network: &Network, old: Option<&Network>) -> bool {
    let is_new = match action {
        Action::Created => true,
        Action::Updated => {
            old.is_some_and(|old| old.subnet.is_empty() && !network.subnet.is_empty())
        }
        Action::Removed => false,
    };
    !is_new || network.is_ingress()
}

/// Returns whether a service with named volumes and placement constraints was removed or changed. A
/// lost volume can be recovered only from a node that meets the constraints of its services, so the
/// change may make another node eligible.
fn may_lift_constraints(action: Action, service: &Service, old: Option<&Service>) -> bool {
    let Some(spec) = old.unwrap_or(service).task_spec() else { return false };
    spec.placement.as_ref().is_some_and(|placement| !placement.constraints.is_empty())
        && claim::named_mounts(spec).next().is_some()
        && (action == Action::Removed || service.task_spec() != Some(spec))
}

/// Returns whether the spec of a service that has or had a standby policy was changed or removed.
fn may_change_standby(action: Action, service: &Service, old: Option<&Service>) -> bool {
    let specs = old.into_iter().chain([service]).filter_map(Service::task_spec);
    specs.flat_map(claim::named_mounts).any(|mount| standby::is_declared(&mount.volume_labels))
        && (action != Action::Updated || old.is_none_or(|old| old.spec != service.spec))
}

/// Returns whether a volume change can affect reconciliation. Sizes, byte counts and backup
/// schedules are ignored.
fn affects_tasks(volume: &Volume, old: Option<&Volume>) -> bool {
    let Some(old) = old else { return true };

    volume.generation != old.generation
        || volume.condition != old.condition
        || volume.pending_delete != old.pending_delete
        || operation_step(volume) != operation_step(old)
        || standby_stage(volume) != standby_stage(old)
        || volume.node_id != old.node_id
        || volume.retained != old.retained
        || volume.conflicts != old.conflicts
        || volume.awaits_inventories != old.awaits_inventories
        || volume.bound_services != old.bound_services
}

/// Returns the ID, phase and stage of the operation in progress.
fn operation_step(volume: &Volume) -> Option<(&str, i32, VolumeStage)> {
    let operation = volume.operation.as_ref()?;
    Some((&operation.id, operation.phase, operation.stage()))
}

/// Returns the stage of the standby refresh in progress.
fn standby_stage(volume: &Volume) -> Option<VolumeStage> {
    Some(volume.standby.as_ref()?.refresh.as_ref()?.stage())
}

fn host_routes(node: &Node) -> &[String] {
    node.description.as_ref().map_or(&[][..], |description| &description.host_routes)
}

/// Returns the node's description without the fields that do not affect scheduling.
fn scheduling_description(node: &Node) -> Option<NodeDescription> {
    Some(NodeDescription {
        host_routes: Vec::new(),
        interface_addrs: Vec::new(),
        port_owners: Vec::new(),
        floating_addresses: Vec::new(),
        firewall_blocks: Vec::new(),
        closed_ports: Vec::new(),
        http_proxy_error: String::new(),
        relayed_paths: Vec::new(),
        isolated: false,
        ..node.description.clone()?
    })
}

/// Returns whether a node change can affect reconciliation. Fields written by the manager itself
/// are ignored.
fn affects_scheduling(node: &Node, old: Option<&Node>) -> bool {
    let Some(old) = old else { return true };
    let description_changed = node.description != old.description
        && scheduling_description(node) != scheduling_description(old);

    node.spec != old.spec
        || description_changed
        || node.role != old.role
        || state_and_address(node) != state_and_address(old)
        || node.is_eviction_paused() != old.is_eviction_paused()
        || node.full_disk().is_some() != old.full_disk().is_some()
}

fn state_and_address(node: &Node) -> Option<(i32, &str)> {
    node.status.as_ref().map(|status| (status.state, status.addr.as_str()))
}
