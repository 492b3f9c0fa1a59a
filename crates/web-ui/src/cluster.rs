//! Cluster state for the web UI, and queries on that state. This module does not read the clock.

pub mod service_status;
pub mod task_style;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use swarm_api::natural_sort::natural_cmp;
use swarm_api::object::Stored;
use swarm_api::{
    ChangeAction, Network, Node, Object, Service, StackQuotaStatus, Task, UsageSample, WatchEvent,
    stack,
};

/// Snapshot of the cluster objects that pages display.
#[derive(Debug, Default)]
pub struct ClusterState {
    pub name: String,
    pub nodes: BTreeMap<String, Node>,
    pub services: BTreeMap<String, Service>,
    pub tasks: BTreeMap<String, Task>,
    pub networks: BTreeMap<String, Network>,
    /// Latest usage sample of each node, if the managers provide one.
    pub usage: BTreeMap<String, UsageSample>,
    /// Stack quotas with their usage, by stack name.
    pub quotas: BTreeMap<String, StackQuotaStatus>,
}

/// Tasks grouped by service ID.
pub type TaskGroups<'a> = HashMap<&'a str, Vec<&'a Task>>;

impl ClusterState {
    /// Applies a watch event.
    pub fn apply_event(&mut self, event: WatchEvent) {
        let is_removed = event.action() == ChangeAction::Removed;
        let Some(object) = &event.object else { return };
        let previous = Node::from_object(object).and_then(|node| self.nodes.get(&node.id));
        let previous = previous.and_then(|node| node.manager_status.clone());
        apply_object(&mut self.nodes, object, is_removed);
        let node = Node::from_object(object).and_then(|node| self.nodes.get_mut(&node.id));
        // Leadership and reachability are not stored, so watch events omit them. Only query responses include them.
        if let (Some(previous), Some(node)) = (previous, node)
            && let Some(status) = &mut node.manager_status
        {
            (status.leader, status.reachability) = (previous.leader, previous.reachability);
        }
        apply_object(&mut self.services, object, is_removed);
        apply_object(&mut self.tasks, object, is_removed);
        apply_object(&mut self.networks, object, is_removed);
    }

    /// Updates the managers' leadership and reachability. Returns whether anything changed.
    pub fn update_managers(&mut self, managers: Vec<Node>) -> bool {
        let mut has_changed = false;
        for manager in managers {
            let Some(node) = self.nodes.get_mut(&manager.id) else { continue };
            if node.manager_status != manager.manager_status {
                node.manager_status = manager.manager_status;
                has_changed = true;
            }
        }
        has_changed
    }

    /// Looks up a service by ID or name.
    pub fn service(&self, reference: &str) -> Option<&Service> {
        let by_name = || self.services.values().find(|service| service.spec_name() == reference);
        self.services.get(reference).or_else(by_name)
    }

    /// Returns the node's hostname, or its ID if the node no longer exists.
    pub fn hostname<'a>(&'a self, node_id: &'a str) -> &'a str {
        self.nodes.get(node_id).map_or(node_id, Node::hostname)
    }

    /// Returns the task's display name: `web.2`, or `web@m1` for a global service.
    pub fn task_name(&self, task: &Task) -> String {
        match task.slot {
            0 if task.node_id.is_empty() => task.service_name().to_owned(),
            0 => format!("{}@{}", task.service_name(), self.hostname(&task.node_id)),
            _ => task.slot_name(),
        }
    }

    /// Returns the nodes with managers first. Within a role, down nodes are last, and ties are sorted by hostname.
    pub fn sorted_nodes(&self) -> Vec<&Node> {
        let mut nodes: Vec<&Node> = self.nodes.values().collect();
        nodes.sort_by(|a, b| {
            (Reverse(a.role), a.is_down())
                .cmp(&(Reverse(b.role), b.is_down()))
                .then_with(|| natural_cmp(a.hostname(), b.hostname()))
        });
        nodes
    }

    /// Returns the services grouped by stack. Services without a stack are last.
    pub fn stacks(&self) -> Vec<(&str, Vec<&Service>)> {
        let mut stacks: BTreeMap<(bool, &str), Vec<&Service>> = BTreeMap::new();
        for service in self.services.values() {
            let stack = stack_name(service);
            stacks.entry((stack.is_empty(), stack)).or_default().push(service);
        }
        for services in stacks.values_mut() {
            services.sort_by(|a, b| natural_cmp(a.spec_name(), b.spec_name()));
        }
        stacks.into_iter().map(|((_, name), services)| (name, services)).collect()
    }

    /// Returns the tasks grouped by service, newest first.
    pub fn tasks_by_service(&self) -> TaskGroups<'_> {
        let mut groups = TaskGroups::new();
        for task in self.tasks.values() {
            groups.entry(task.service_id.as_str()).or_default().push(task);
        }
        groups
            .values_mut()
            .for_each(|tasks| tasks.sort_by_key(|task| Reverse(created_index(task))));
        groups
    }
}

/// Returns the Raft log index at which the task was created.
pub fn created_index(task: &Task) -> u64 {
    task.meta.as_ref().map_or(0, |meta| meta.created_index)
}

/// Returns the service's stack name, or an empty string if it has none.
pub fn stack_name(service: &Service) -> &str {
    stack::namespace(service.spec.as_ref().and_then(|spec| spec.annotations.as_ref()))
}

/// Inserts, updates or removes `object` if it has type `T`. Ignores stale updates, because a watch event can arrive
/// after a newer version was listed.
fn apply_object<T: Stored>(objects: &mut BTreeMap<String, T>, object: &Object, is_removed: bool) {
    let Some(object) = T::from_object(object) else { return };
    let version = |object: &T| object.meta().and_then(|meta| meta.version).map_or(0, |v| v.index);
    if is_removed {
        objects.remove(object.id());
    } else if objects.get(object.id()).is_none_or(|existing| version(existing) < version(object)) {
        objects.insert(object.id().to_owned(), object.clone());
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{ManagerStatus, Meta, Version};

    use super::*;

    fn node(version: u64) -> Node {
        let meta = Meta { version: Some(Version { index: version }), ..Meta::default() };
        Node { id: "n".into(), meta: Some(meta), ..Node::default() }
    }

    fn event(action: ChangeAction, node: Node) -> WatchEvent {
        let object = Some(node.into_object());
        WatchEvent { action: action.into(), object, previous: None }
    }

    #[test]
    fn stale_event_does_not_overwrite_newer_state() {
        let mut cluster = ClusterState::default();
        cluster.apply_event(event(ChangeAction::Created, node(5)));
        cluster.apply_event(event(ChangeAction::Updated, node(4)));
        assert_eq!(cluster.nodes["n"], node(5));
        cluster.apply_event(event(ChangeAction::Updated, node(6)));
        assert_eq!(cluster.nodes["n"], node(6));
    }

    #[test]
    fn watch_event_preserves_manager_status() {
        let mut cluster = ClusterState::default();
        cluster.apply_event(event(ChangeAction::Created, node(6)));
        let leader_status = Some(ManagerStatus { leader: true, ..ManagerStatus::default() });
        let manager = |version| {
            let manager_status = Some(ManagerStatus::default());
            Node { manager_status, ..node(version) }
        };
        cluster.apply_event(event(ChangeAction::Updated, manager(7)));
        let managers = vec![Node { manager_status: leader_status.clone(), ..node(7) }];
        assert!(cluster.update_managers(managers.clone()) && !cluster.update_managers(managers));
        cluster.apply_event(event(ChangeAction::Updated, manager(8)));
        assert_eq!(
            cluster.nodes["n"].manager_status, leader_status,
            "node should still be the leader"
        );
        cluster.apply_event(event(ChangeAction::Removed, node(8)));
        assert!(cluster.nodes.is_empty());
    }
}
