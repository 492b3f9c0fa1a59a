//! Determines which nodes a commit affects and which parts of their assignments may have changed.
//! When a task changes, only the nodes on its networks recompute its service's endpoints.
//!
//! A *local* change concerns what a node needs for its own tasks, such as secrets, volumes and
//! networks. A task on networks that its node already has is sent with only its own *dependencies*:
//! secrets, configs and credentials. An *urgent* change must not be delayed by
//! [`pacing`](crate::assignments::pacing).

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::id::{Id, IdBuf};
use swarm_api::{
    Certificate, Cluster, Config, Network, NetworkAttachment, Node, Secret, Service, Task, Volume,
};
use swarm_orchestrator::lease;
use swarm_raft_store::{Action, Change, View};

use crate::assignments::endpoint::{
    attachments, has_container, has_static_address, is_open_but_unready, is_ready, is_routable,
    is_starting, service_networks,
};
use crate::assignments::http::HttpChanges;
use crate::assignments::http_settings::{excluded_domains, is_proxy_node};
use crate::assignments::{AssignmentKey, Scope, dependencies, has_attached_node};
use crate::assignments::{certificates, network_nodes, network_policy, peer_list, volume};

/// Objects and nodes affected by a batch of commits.
#[derive(Debug, Default)]
pub(crate) struct Affected {
    /// Nodes with changes to their tasks or task dependencies.
    nodes_with_local_changes: BTreeSet<IdBuf<Node>>,
    /// Changed tasks that need no other networks, keyed by node.
    tasks_by_node: BTreeMap<IdBuf<Node>, BTreeSet<IdBuf<Task>>>,
    /// The dependencies of `tasks_by_node`.
    dependencies_by_node: BTreeMap<IdBuf<Node>, BTreeSet<AssignmentKey>>,
    /// Nodes that gained or lost a singleton task.
    nodes_with_lease_changes: BTreeSet<IdBuf<Node>>,
    /// Nodes whose network attachments changed, so that all of their assignments must be
    /// recomputed.
    nodes_to_recompute: BTreeSet<IdBuf<Node>>,
    /// Whether a network, secret, config or tunnel secret changed, which any node may depend on.
    all_nodes_have_local_changes: bool,
    /// Nodes whose entry in the peer list or whose addresses on networks changed.
    changed_peers: BTreeSet<IdBuf<Node>>,
    /// Changed services, each with its affected networks.
    pub(crate) services: BTreeMap<IdBuf<Service>, BTreeSet<IdBuf<Network>>>,
    /// Services whose network policy changed, which every node receives.
    network_policies: BTreeSet<IdBuf<Service>>,
    /// Whether endpoint changes must be sent without delay, including those of earlier commits.
    pub(crate) is_urgent: bool,
    /// Nodes with a changed session message.
    sessions: BTreeSet<IdBuf<Node>>,
    /// Whether the session message of every node may have changed.
    all_sessions: bool,
    /// Changes to the settings and services of the HTTP proxy.
    pub(crate) http: HttpChanges,
    /// IDs of the certificates whose assignment or challenge changed.
    certificates: BTreeSet<IdBuf<Certificate>>,
}

impl Affected {
    /// Records a change. `view` must include the change.
    pub(crate) fn record(&mut self, view: &View, change: &Change) {
        self.certificates.extend(certificates::changed_id(change));

        if let Some(task) = change.object::<Task>() {
            self.record_task(view, task, change.action, change.old());
        } else if let Some(service) = change.object::<Service>() {
            self.record_service(view, service, change.action, change.old());
        } else if let Some(node) = change.object::<Node>() {
            self.record_node(view, node, change.action, change.old());
        } else if let Some(cluster) = change.object::<Cluster>() {
            self.record_cluster(view, cluster, change.old());
        } else if let Some(volume) = change.object::<Volume>() {
            self.record_volume(volume, change.action, change.old());
        } else if change.is_account() {
            self.all_sessions = true;
        } else {
            // A network pending deletion is unchanged for the tasks still attached to it.
            let is_network = change.object::<Network>().is_some_and(|n| !n.pending_delete);
            let is_file =
                change.object::<Secret>().is_some() || change.object::<Config>().is_some();
            // Newly created objects are not in use yet.
            self.all_nodes_have_local_changes |=
                (is_network || is_file) && change.action == Action::Updated;
        }
    }

    fn record_service(
        &mut self,
        view: &View,
        service: &Service,
        action: Action,
        old: Option<&Service>,
    ) {
        self.is_urgent = true;
        let networks = versions(old, service).flat_map(|service| service_networks(view, service));
        self.mark_service(service.id(), networks);
        self.record_network_policy(view, service, action, old);

        // Once the service is gone, its credentials are no longer a dependency of its tasks, so
        // their changes would not remove them. The nodes must therefore drop the credentials now.
        let revokes_auth = action == Action::Removed && service.registry_auth.is_some();
        let changes_auth =
            old.is_some_and(|old| old.limited_registry_auth() != service.limited_registry_auth());
        if revokes_auth || changes_auth {
            let nodes =
                view.tasks_by_service(service.id()).filter_map(Task::node_id).map(Id::to_owned);
            self.nodes_with_local_changes.extend(nodes);
        }
    }

    fn record_network_policy(
        &mut self,
        view: &View,
        service: &Service,
        action: Action,
        old: Option<&Service>,
    ) {
        let policy = network_policy::assignment(service);
        let (before, after) = match action {
            Action::Removed => (policy, None),
            _ => (old.and_then(network_policy::assignment), policy),
        };
        if before == after {
            return;
        }
        self.network_policies.insert(service.id().to_owned());

        // Each task states whether it needs a policy.
        if before.is_some() != after.is_some() {
            let nodes =
                view.tasks_by_service(service.id()).filter_map(Task::node_id).map(Id::to_owned);
            self.nodes_with_local_changes.extend(nodes);
        }
    }

    fn record_cluster(&mut self, view: &View, cluster: &Cluster, old: Option<&Cluster>) {
        self.all_sessions = true;

        let old_secrets = old.and_then(|old| old.keys.as_ref()).map(|keys| &keys.tunnel_secrets);
        let new_secrets = cluster.keys.as_ref().map(|keys| &keys.tunnel_secrets);
        self.all_nodes_have_local_changes |= old_secrets != new_secrets;
        self.all_nodes_have_local_changes |=
            old.is_some_and(|old| old.floating_addresses() != cluster.floating_addresses());
        self.all_nodes_have_local_changes |=
            old.is_some_and(|old| old.port_handovers != cluster.port_handovers);

        // The location or credentials of a backup target may have changed.
        let operations = view.all::<Volume>().filter_map(|volume| volume.operation.as_ref());
        self.nodes_with_local_changes.extend(operations.map(|op| op.node_id().to_owned()));
    }

    fn record_task(&mut self, view: &View, task: &Task, action: Action, old: Option<&Task>) {
        let is_removed = action == Action::Removed;
        let is_assignment_changed = old.is_none_or(|old| !is_same_assignment(view, old, task));
        if is_removed || is_assignment_changed {
            self.record_task_assignment(view, task, old);
        }
        if versions(old, task).any(|task| !task.networks.is_empty()) {
            self.record_task_routing(view, task, is_removed, old);
        }
    }

    /// Records the effect of a task change on the node that runs it.
    fn record_task_assignment(&mut self, view: &View, task: &Task, old: Option<&Task>) {
        let nodes = versions(old, task).filter_map(Task::node_id).map(Id::to_owned);
        if versions(old, task).any(lease::is_singleton) {
            self.nodes_with_lease_changes.extend(nodes.clone());
        }

        if versions(old, task).all(|task| has_attached_node(view, task)) {
            let keys: Vec<_> =
                versions(old, task).flat_map(|task| dependencies(view, task)).collect();
            for node in nodes {
                self.dependencies_by_node.entry(node.clone()).or_default().extend(keys.clone());
                self.tasks_by_node.entry(node).or_default().insert(task.id().to_owned());
            }
        } else {
            self.nodes_with_local_changes.extend(nodes);
        }
    }

    /// Records the effect of a task change on the nodes that route traffic to it.
    fn record_task_routing(
        &mut self,
        view: &View,
        task: &Task,
        is_removed: bool,
        old: Option<&Task>,
    ) {
        // A task that has just been allowed to start must find the services that it depends on, so
        // endpoint changes that were delayed are sent now.
        self.is_urgent |= old.is_some_and(|old| old.desired_state != task.desired_state);

        let before = old.and_then(|old| RoutingState::of(view, old));
        let after = if is_removed { None } else { RoutingState::of(view, task) };
        if before == after {
            return;
        }

        let can_wait = !is_removed && old.is_some_and(|old| is_progress(view, old, task));
        if !can_wait {
            self.is_urgent = true;
        }
        self.mark_task(task);

        // The nodes on a network that the task has left must drop its backend.
        if let Some(old) = old
            && old.networks != task.networks
        {
            self.mark_task(old);
        }
    }

    fn record_volume(&mut self, new: &Volume, action: Action, old: Option<&Volume>) {
        let is_unchanged = action == Action::Updated
            && old.is_some_and(|old| volume::assigned_fields(old) == volume::assigned_fields(new));
        if !is_unchanged {
            let nodes = versions(old, new).flat_map(Volume::involved_nodes);
            self.nodes_with_local_changes.extend(nodes.map(Id::to_owned));
        }
    }

    /// Marks the task's service as changed for the nodes on the task's networks.
    fn mark_task(&mut self, task: &Task) {
        self.mark_service(
            task.service_id(),
            task.networks.iter().map(|a| a.network_id().to_owned()),
        );
    }

    /// Marks a service as changed for the nodes on `networks`. Has no effect if `networks` is
    /// empty.
    fn mark_service(
        &mut self,
        service_id: &Id<Service>,
        networks: impl Iterator<Item = IdBuf<Network>>,
    ) {
        let mut networks = networks.peekable();
        if networks.peek().is_some() {
            self.services.entry(service_id.to_owned()).or_default().extend(networks);
        }
    }

    fn record_node(&mut self, view: &View, node: &Node, action: Action, old: Option<&Node>) {
        if action == Action::Updated && old.is_some_and(|old| only_volumes_differ(old, node)) {
            return;
        }

        // The session message of every node lists the managers.
        self.sessions.insert(node.id().to_owned());
        self.all_sessions |= versions(old, node).any(|node| node.manager_status.is_some());

        let current = if action == Action::Removed { None } else { Some(node) };
        self.all_nodes_have_local_changes |=
            crate::assignments::floating::is_affected(view, old, current);
        let has_other_networks =
            network_nodes::attachments(old) != network_nodes::attachments(current);
        if has_other_networks || peer_list::differs(old, current) {
            self.is_urgent = true;
            self.changed_peers.insert(node.id().to_owned());
        }

        // A node that joins or leaves a network, or starts or stops to serve routes, needs
        // different assignments of many kinds.
        if old.is_none_or(|o| o.attachments != node.attachments)
            || old.is_some_and(|old| is_proxy_node(view, old) != is_proxy_node(view, node))
            || old.is_some_and(|old| excluded_domains(view, old) != excluded_domains(view, node))
        {
            self.nodes_to_recompute.insert(node.id().to_owned());
        }

        // The state of a node decides whether its tasks are routable.
        if action != Action::Updated || old.is_some_and(|o| o.is_down() != node.is_down()) {
            self.is_urgent = true;
            for task in view.tasks_by_node(node.id()) {
                self.mark_task(task);
            }
        }

        // Attached containers are published as a service whose ID is that of the node.
        // They are withdrawn while the node is down.
        let containers_changed = match old {
            Some(old) if action == Action::Updated => {
                old.is_down() != node.is_down()
                    || old.container_attachments != node.container_attachments
            }
            _ => true,
        };
        if containers_changed {
            self.is_urgent = true;
            let attachments = versions(old, node).flat_map(|node| &node.container_attachments);
            self.mark_service(
                attachments::service_id(node.id()),
                attachments.map(|attachment| attachment.network_id().to_owned()),
            );
        }
    }

    /// Returns the affected nodes, or `None` if any node may be affected.
    pub(crate) fn nodes(&self) -> Option<BTreeSet<&IdBuf<Node>>> {
        let affects_all = self.all_nodes_have_local_changes || self.all_sessions;
        let affects_proxies =
            self.http.all || !self.http.services.is_empty() || !self.certificates.is_empty();
        if affects_all
            || affects_proxies
            || !self.services.is_empty()
            || !self.network_policies.is_empty()
            || !self.changed_peers.is_empty()
        {
            return None;
        }

        let sets = [
            &self.nodes_with_local_changes,
            &self.nodes_with_lease_changes,
            &self.nodes_to_recompute,
            &self.sessions,
        ];
        Some(sets.into_iter().flatten().chain(self.tasks_by_node.keys()).collect())
    }

    /// Returns the scope of assignments to recompute for this node.
    pub(crate) fn scope_for(&self, view: &View, node_id: &Id<Node>) -> Scope {
        if self.nodes_to_recompute.contains(node_id) {
            return Scope::all();
        }

        let mut scope = Scope {
            node_assignments: self.all_nodes_have_local_changes
                || self.nodes_with_local_changes.contains(node_id),
            lease_changed: self.nodes_with_lease_changes.contains(node_id),
            tasks: self.tasks_by_node.get(node_id).cloned().unwrap_or_default(),
            dependencies: self.dependencies_by_node.get(node_id).cloned().unwrap_or_default(),
            http: self.http.all,
            services: self.network_policies.clone(),
            peers: self.changed_peers.iter().any(|id| *id != node_id),
            ..Scope::default()
        };

        // Most changes affect only the tasks of a node, and need none of the lookups below.
        if self.services.is_empty() && self.http.services.is_empty() && self.certificates.is_empty()
        {
            return scope;
        }

        let node = view.get::<Node>(node_id);
        let attachments = node.map_or(&[][..], |node| &node.attachments);
        let ingress_id = view.ingress_network().map(|network| network.id());
        for (service_id, networks) in &self.services {
            // Every node is in the ingress network.
            let is_on_network = networks.iter().any(|id| {
                ingress_id == Some(id) || attachments.iter().any(|a| a.network_id() == *id)
            });
            if is_on_network {
                scope.services.insert(service_id.clone());
            }
        }

        if node.is_some_and(|node| is_proxy_node(view, node)) {
            scope.services.extend(self.http.services.iter().cloned());
            scope.certificates.clone_from(&self.certificates);
        }

        scope
    }

    /// Returns whether this node's session message may have changed.
    pub(crate) fn affects_session(&self, node_id: &Id<Node>) -> bool {
        self.all_sessions || self.sessions.contains(node_id)
    }
}

/// The properties of a task that the endpoints of its service depend on.
#[derive(PartialEq)]
struct RoutingState<'a> {
    is_ready: bool,
    is_starting: bool,
    is_open_but_unready: bool,
    /// A task whose traffic is withheld is never ready or starting, but its hostname resolves.
    has_container: bool,
    canary: bool,
    networks: &'a [NetworkAttachment],
}

impl<'a> RoutingState<'a> {
    /// Returns `None` if the task is not routable, and therefore in no endpoint.
    fn of(view: &View, task: &'a Task) -> Option<Self> {
        if !is_routable(view, task) {
            return None;
        }
        Some(RoutingState {
            is_ready: is_ready(view, task),
            is_starting: is_starting(view, task),
            is_open_but_unready: is_open_but_unready(view, task),
            has_container: has_container(view, task),
            canary: task.canary,
            networks: &task.networks,
        })
    }
}

/// Returns the version of an object before a change, if any, and the version after it.
fn versions<'a, T>(old: Option<&'a T>, new: &'a T) -> impl Iterator<Item = &'a T> + Clone {
    old.into_iter().chain([new])
}

/// Returns whether the task's node need not be sent the change.
fn is_same_assignment(view: &View, old: &Task, new: &Task) -> bool {
    old.desired_state == new.desired_state
        && old.force_stop == new.force_stop
        && old.prefetch_images == new.prefetch_images
        && old.readiness == new.readiness
        && old.is_terminal() == new.is_terminal()
        && old.node_id == new.node_id
        && old.networks == new.networks
        && old.volumes == new.volumes
        && is_routable(view, old) == is_routable(view, new)
}

/// Returns whether a task has only advanced towards ready or terminal, so that no connection fails
/// if the nodes learn of the change later. This requires that the task has no new address, and that
/// no backend of an existing service is withdrawn.
fn is_progress(view: &View, old: &Task, new: &Task) -> bool {
    let is_withdrawn = if is_ready(view, old) {
        !is_ready(view, new)
    } else if is_starting(view, old) {
        !is_starting(view, new) && !is_ready(view, new)
    } else {
        false
    };
    let loses_backend = is_withdrawn && view.get::<Service>(new.service_id()).is_some();

    is_routable(view, old)
        && old.canary == new.canary
        && old.networks == new.networks
        && !has_static_address(new)
        && !loses_backend
}

/// Returns whether only the node's volume inventory changed, on which no assignment or session
/// depends.
fn only_volumes_differ(old: &Node, new: &Node) -> bool {
    old.volumes != new.volumes
        && *old == Node { meta: old.meta, volumes: old.volumes.clone(), ..new.clone() }
}
