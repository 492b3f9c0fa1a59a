//! Determines which nodes a commit affects and which parts of their assignments may have changed. When a task changes,
//! only the nodes on its networks recompute its service's endpoints.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{
    Cluster, Config, ContainerAttachment, Network, Node, Secret, Service, Task, TaskState, Volume,
};
use swarm_orchestrator::lease;
use swarm_raft_store::{Action, Change, View};

use super::assignments::{Scope, is_self_contained};
use super::endpoint::{
    has_static_address, ingress_network, is_ready, is_routable, is_starting, service_networks,
};
use super::http::HttpChanges;
use super::{certificates, peer_list, volume};
use crate::http_settings::is_proxy_node;

/// Objects and nodes affected by a batch of commits.
#[derive(Debug, Default)]
pub(super) struct Affected {
    /// Nodes with changes to their tasks or task dependencies.
    nodes_with_local_changes: BTreeSet<String>,
    /// Changed tasks that have no dependencies, keyed by node.
    pub(super) tasks_by_node: BTreeMap<String, BTreeSet<String>>,
    /// Whether `tasks_by_node` contains a task that was already assigned.
    pub(super) has_task_updates: bool,
    /// Nodes that gained or lost a singleton task.
    nodes_with_lease_changes: BTreeSet<String>,
    /// Nodes whose network attachments changed, so that all of their assignments must be recomputed.
    nodes_to_recompute: BTreeSet<String>,
    /// Whether a network, secret, config or tunnel secret changed, which any node may depend on.
    all_nodes_have_local_changes: bool,
    /// Nodes whose entry in the peer list changed.
    changed_peers: BTreeSet<String>,
    /// Changed services, each with its affected networks.
    pub(super) services: BTreeMap<String, BTreeSet<String>>,
    /// Whether endpoint changes must be sent without delay, including those of earlier commits.
    pub(super) is_urgent: bool,
    /// Nodes with a changed session message.
    sessions: BTreeSet<String>,
    /// Whether the session message of every node may have changed.
    all_sessions: bool,
    /// Changes to the settings and services of the HTTP proxy.
    pub(super) http: HttpChanges,
    /// IDs of the certificates whose assignment or challenge changed.
    certificates: BTreeSet<String>,
}

impl Affected {
    /// Records a change. `view` must include the change.
    pub(super) fn record(&mut self, view: &View, change: &Change) {
        self.certificates.extend(certificates::changed_id(change));
        if let Some(task) = change.object::<Task>() {
            self.record_task(view, task, change.action, change.old());
        } else if let Some(service) = change.object::<Service>() {
            let versions = [Some(service), change.old()].into_iter().flatten();
            self.is_urgent = true;
            self.mark_service(&service.id, versions.flat_map(|s| service_networks(view, s)));
            let differs = |old: &Service| old.registry_auth != service.registry_auth;
            // Revoke a removed service's credentials immediately; later task changes no longer reference them.
            let is_removed = change.action == Action::Removed && service.registry_auth.is_some();
            if is_removed || change.old().is_some_and(differs) {
                self.nodes_with_local_changes
                    .extend(view.tasks_by_service(&service.id).map(|t| t.node_id.clone()));
            }
        } else if let Some(node) = change.object::<Node>() {
            self.record_node(view, node, change.action, change.old());
        } else if let Some(cluster) = change.object::<Cluster>() {
            self.all_sessions = true;
            let secrets = |c: &Cluster| c.keys.as_ref().map(|c| c.tunnel_secrets.clone());
            self.all_nodes_have_local_changes |= change.old().and_then(secrets) != secrets(cluster);
            // The location or credentials of a backup target may have changed.
            let operations = view.all::<Volume>().filter_map(|volume| volume.operation.as_ref());
            self.nodes_with_local_changes.extend(operations.map(|op| op.node_id.clone()));
        } else if let Some(volume) = change.object::<Volume>() {
            self.record_volume(volume, change.action, change.old());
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

    fn record_task(&mut self, view: &View, task: &Task, action: Action, old: Option<&Task>) {
        let removed = action == Action::Removed;
        let is_same_assignment = |old: &Task| {
            (old.desired_state, old.is_terminal(), &old.node_id, &old.networks)
                == (task.desired_state, task.is_terminal(), &task.node_id, &task.networks)
                && old.volumes == task.volumes
                && is_routable(view, old) == is_routable(view, task)
        };
        if removed || !old.is_some_and(is_same_assignment) {
            let nodes = old.into_iter().chain([task]).map(|t| t.node_id.clone());
            if old.into_iter().chain([task]).any(lease::is_singleton) {
                self.nodes_with_lease_changes.extend(nodes.clone());
            }
            if old.into_iter().chain([task]).all(|task| is_self_contained(view, task)) {
                self.has_task_updates |= old.is_some_and(|old| old.state() >= TaskState::Assigned);
                for node in nodes {
                    self.tasks_by_node.entry(node).or_default().insert(task.id.clone());
                }
            } else {
                self.nodes_with_local_changes.extend(nodes);
            }
        }
        if old.into_iter().chain([task]).all(|task| task.networks.is_empty()) {
            return;
        }
        let state = |t: &Task| (is_ready(view, t), is_starting(view, t), t.canary);
        let routing_state = |t: &Task| (is_routable(view, t), state(t), t.networks.clone());
        let before = old.map(routing_state).filter(|(routable, ..)| *routable);
        let after = Some(routing_state(task)).filter(|(routable, ..)| *routable && !removed);
        // A task that may start now must find the services that it depends on.
        self.is_urgent |= old.is_some_and(|old| old.desired_state != task.desired_state);
        if before != after {
            let can_wait = !removed && old.is_some_and(|old| is_progress(view, old, task));
            self.is_urgent |= !can_wait;
            self.mark_task(task);
            // Also update the task's previous networks.
            let previous = old.filter(|old| old.networks != task.networks);
            previous.into_iter().for_each(|old| self.mark_task(old));
        }
    }

    fn record_volume(&mut self, new: &Volume, action: Action, old: Option<&Volume>) {
        let is_same = |old: &Volume| volume::assigned_fields(old) == volume::assigned_fields(new);
        if action != Action::Updated || !old.is_some_and(is_same) {
            let nodes = old.into_iter().chain([new]).flat_map(Volume::involved_nodes);
            self.nodes_with_local_changes.extend(nodes.map(str::to_owned));
        }
    }

    fn mark_task(&mut self, task: &Task) {
        self.mark_service(&task.service_id, task.networks.iter().map(|a| a.network_id.clone()));
    }

    /// Marks a service as changed for the nodes on `networks`. Has no effect if `networks` is empty.
    fn mark_service(&mut self, service_id: &str, networks: impl Iterator<Item = String>) {
        let mut networks = networks.peekable();
        if networks.peek().is_some() {
            self.services.entry(service_id.to_owned()).or_default().extend(networks);
        }
    }

    fn record_node(&mut self, view: &View, node: &Node, action: Action, old: Option<&Node>) {
        if action == Action::Updated && old.is_some_and(|old| only_volumes_differ(old, node)) {
            return;
        }
        self.sessions.insert(node.id.clone());
        self.all_sessions |=
            node.manager_status.is_some() || old.is_some_and(|o| o.manager_status.is_some());
        if peer_list::differs(old, Some(node).filter(|_| action != Action::Removed)) {
            self.is_urgent = true;
            self.changed_peers.insert(node.id.clone());
        }
        if old.is_none_or(|o| o.attachments != node.attachments)
            || old.is_some_and(|old| is_proxy_node(view, old) != is_proxy_node(view, node))
        {
            self.nodes_to_recompute.insert(node.id.clone());
        }
        if action != Action::Updated || old.is_some_and(|o| o.is_down() != node.is_down()) {
            self.is_urgent = true;
            view.tasks_by_node(&node.id).for_each(|task| self.mark_task(task));
        }
        if attachment_state(node) != old.map_or((false, &[][..]), attachment_state)
            || action != Action::Updated
        {
            self.is_urgent = true;
            let attachments =
                old.into_iter().chain([node]).flat_map(|node| &node.container_attachments);
            self.mark_service(
                &node.id,
                attachments.map(|attachment| attachment.network_id.clone()),
            );
        }
    }

    /// Returns the affected nodes, or `None` if any node may be affected.
    pub(super) fn nodes(&self) -> Option<BTreeSet<&String>> {
        let affects_all = self.all_nodes_have_local_changes || self.all_sessions;
        let affects_proxies =
            self.http.all || !self.http.services.is_empty() || !self.certificates.is_empty();
        if affects_all
            || affects_proxies
            || !self.services.is_empty()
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
    pub(super) fn scope_for(&self, view: &View, node_id: &str) -> Scope {
        if self.nodes_to_recompute.contains(node_id) {
            return Scope::all();
        }
        // Most changes affect only the tasks of a node.
        let is_shared = !self.services.is_empty()
            || !self.http.services.is_empty()
            || !self.certificates.is_empty();
        let node = is_shared.then(|| view.get::<Node>(node_id)).flatten();
        let attachments = node.map_or(&[][..], |n| &n.attachments);
        let ingress = is_shared.then(|| ingress_network(view)).flatten().map(|n| n.id.as_str());
        let is_attached = |id: &String| {
            Some(id.as_str()) == ingress || attachments.iter().any(|a| a.network_id == *id)
        };
        let affected =
            self.services.iter().filter(|(_, networks)| networks.iter().any(is_attached));
        let is_proxy = node.is_some_and(|node| is_proxy_node(view, node));
        let routed = self.http.services.iter().filter(|_| is_proxy);
        Scope {
            all: false,
            node_assignments: self.all_nodes_have_local_changes
                || self.nodes_with_local_changes.contains(node_id),
            lease_changed: self.nodes_with_lease_changes.contains(node_id),
            tasks: self.tasks_by_node.get(node_id).cloned().unwrap_or_default(),
            services: affected.map(|(id, _)| id).chain(routed).cloned().collect(),
            http: self.http.all,
            certificates: self.certificates.iter().filter(|_| is_proxy).cloned().collect(),
            peers: self.changed_peers.iter().any(|id| id != node_id),
        }
    }

    /// Returns whether this node's session message may have changed.
    pub(super) fn affects_session(&self, node_id: &str) -> bool {
        self.all_sessions || self.sessions.contains(node_id)
    }
}

/// Returns whether a task has only advanced towards ready or terminal, so that no connection fails if the nodes learn of
/// it later: it has no new address, and no backend of an existing service is withdrawn.
fn is_progress(view: &View, old: &Task, new: &Task) -> bool {
    let eligibility = |task: &Task| (is_ready(view, task), is_starting(view, task));
    let is_withdrawn = eligibility(new) < eligibility(old);
    is_routable(view, old)
        && (old.canary, &old.networks) == (new.canary, &new.networks)
        && !has_static_address(new)
        && !(is_withdrawn && view.get::<Service>(&new.service_id).is_some())
}

/// Returns whether only the node's volume inventory changed, on which no assignment or session depends.
fn only_volumes_differ(old: &Node, new: &Node) -> bool {
    old.volumes != new.volumes
        && *old == Node { meta: old.meta, volumes: old.volumes.clone(), ..new.clone() }
}

/// Returns the container attachment state that is visible to other nodes.
fn attachment_state(node: &Node) -> (bool, &[ContainerAttachment]) {
    (node.is_down(), &node.container_attachments)
}
