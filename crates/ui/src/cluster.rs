//! The cluster as the page shows it: the managers' objects, and questions about them. It reads no clock.

pub mod look;
pub mod standing;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use swarm_api::object::Stored;
use swarm_api::order::natural;
use swarm_api::{
    ChangeAction, Network, Node, Object, Service, StackQuotaStatus, Task, UsageSample, WatchEvent,
    stack,
};

/// All that pages show.
#[derive(Debug, Default)]
pub struct Cluster {
    pub name: String,
    pub nodes: BTreeMap<String, Node>,
    pub services: BTreeMap<String, Service>,
    pub tasks: BTreeMap<String, Task>,
    pub networks: BTreeMap<String, Network>,
    /// The newest of each node, where the managers tell it.
    pub usage: BTreeMap<String, UsageSample>,
    /// Stack quotas with their usage, by stack name.
    pub quotas: BTreeMap<String, StackQuotaStatus>,
}

/// Tasks by the id of what they belong to.
pub type Groups<'a> = HashMap<&'a str, Vec<&'a Task>>;

impl Cluster {
    /// Follows a change that the managers tell of.
    pub fn apply(&mut self, event: WatchEvent) {
        let is_gone = event.action() == ChangeAction::Removed;
        let Some(object) = &event.object else { return };
        let former = Node::from_object(object).and_then(|node| self.nodes.get(&node.id));
        let former = former.and_then(|node| node.manager_status.clone());
        put(&mut self.nodes, object, is_gone);
        let node = Node::from_object(object).and_then(|node| self.nodes.get_mut(&node.id));
        // Who leads and who answers is no part of the stored object: only answers to questions have it.
        if let (Some(former), Some(node)) = (former, node)
            && let Some(status) = &mut node.manager_status
        {
            (status.leader, status.reachability) = (former.leader, former.reachability);
        }
        put(&mut self.services, object, is_gone);
        put(&mut self.tasks, object, is_gone);
        put(&mut self.networks, object, is_gone);
    }

    /// Takes over who leads and who answers, and tells whether that is new.
    pub fn hear(&mut self, managers: Vec<Node>) -> bool {
        let mut is_new = false;
        for manager in managers {
            let Some(known) = self.nodes.get_mut(&manager.id) else { continue };
            if known.manager_status != manager.manager_status {
                known.manager_status = manager.manager_status;
                is_new = true;
            }
        }
        is_new
    }

    /// The service of this name or id.
    pub fn service(&self, reference: &str) -> Option<&Service> {
        let named = || self.services.values().find(|service| service.spec_name() == reference);
        self.services.get(reference).or_else(named)
    }

    /// The node's name, or its id if it is gone.
    pub fn host<'a>(&'a self, node_id: &'a str) -> &'a str {
        self.nodes.get(node_id).map_or(node_id, Node::hostname)
    }

    /// `web.2`, or `web@m1` where each node has one.
    pub fn name_of(&self, task: &Task) -> String {
        match task.slot {
            0 if task.node_id.is_empty() => task.service_name().to_owned(),
            0 => format!("{}@{}", task.service_name(), self.host(&task.node_id)),
            _ => task.slot_name(),
        }
    }

    /// Managers first, then by name.
    pub fn nodes_in_order(&self) -> Vec<&Node> {
        let mut nodes: Vec<&Node> = self.nodes.values().collect();
        nodes.sort_by(|a, b| {
            (Reverse(a.role), a.is_down())
                .cmp(&(Reverse(b.role), b.is_down()))
                .then_with(|| natural(a.hostname(), b.hostname()))
        });
        nodes
    }

    /// Services by their stacks, those of no stack last.
    pub fn stacks(&self) -> Vec<(&str, Vec<&Service>)> {
        let mut stacks: BTreeMap<(bool, &str), Vec<&Service>> = BTreeMap::new();
        for service in self.services.values() {
            let stack = stack_of(service);
            stacks.entry((stack.is_empty(), stack)).or_default().push(service);
        }
        for services in stacks.values_mut() {
            services.sort_by(|a, b| natural(a.spec_name(), b.spec_name()));
        }
        stacks.into_iter().map(|((_, name), services)| (name, services)).collect()
    }

    /// All tasks by their services, the newest first.
    pub fn tasks_by_service(&self) -> Groups<'_> {
        let mut groups = Groups::new();
        for task in self.tasks.values() {
            groups.entry(task.service_id.as_str()).or_default().push(task);
        }
        groups.values_mut().for_each(|tasks| tasks.sort_by_key(|task| Reverse(made(task))));
        groups
    }
}

/// When the task was made, in the order of the managers' log.
pub fn made(task: &Task) -> u64 {
    task.meta.as_ref().map_or(0, |meta| meta.created_index)
}

/// The stack of a service; empty if it belongs to none.
pub fn stack_of(service: &Service) -> &str {
    stack::of(service.spec.as_ref().and_then(|spec| spec.annotations.as_ref()))
}

/// Does nothing with an object of another kind. What is already newer stays: the managers may tell of a change after it was
/// read.
fn put<T: Stored>(all: &mut BTreeMap<String, T>, object: &Object, is_gone: bool) {
    let Some(object) = T::from_object(object) else { return };
    let version = |object: &T| object.meta().and_then(|meta| meta.version).map_or(0, |v| v.index);
    if is_gone {
        all.remove(object.id());
    } else if all.get(object.id()).is_none_or(|known| version(known) < version(object)) {
        all.insert(object.id().to_owned(), object.clone());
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
    fn a_change_that_is_told_late_undoes_nothing() {
        let mut cluster = Cluster::default();
        cluster.apply(event(ChangeAction::Created, node(5)));
        cluster.apply(event(ChangeAction::Updated, node(4)));
        assert_eq!(cluster.nodes["n"], node(5));
        cluster.apply(event(ChangeAction::Updated, node(6)));
        assert_eq!(cluster.nodes["n"], node(6));
        let leads = Some(ManagerStatus { leader: true, ..ManagerStatus::default() });
        let manager = |version| {
            let manager_status = Some(ManagerStatus::default());
            Node { manager_status, ..node(version) }
        };
        cluster.apply(event(ChangeAction::Updated, manager(7)));
        let told = vec![Node { manager_status: leads.clone(), ..node(7) }];
        assert!(cluster.hear(told.clone()) && !cluster.hear(told));
        cluster.apply(event(ChangeAction::Updated, manager(8)));
        assert_eq!(cluster.nodes["n"].manager_status, leads, "it still leads");
        cluster.apply(event(ChangeAction::Removed, node(8)));
        assert!(cluster.nodes.is_empty());
    }
}
