//! All nodes as the scheduler sees them.
//!
//! The caller keeps the view in step with the store: nodes and tasks are put and removed one by one, in any order, and repeating
//! a call changes nothing.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use swarm_api::{GenericResource, Node, PlacementStrategy, Task, TaskState};

use crate::demand::Demand;
use crate::node::{NodeInfo, PlacedTask};
use crate::ranking::Rankings;

/// All nodes with what they hold. A copy shares what it does not change.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterView {
    pub(crate) nodes: BTreeMap<Arc<str>, Arc<NodeInfo>>,
    /// Which of the nodes that take a task gets it.
    pub strategy: PlacementStrategy,
    /// The priority of each service that has one, if tasks may displace less important ones; `None` if they may not.
    pub priorities: Option<HashMap<String, i32>>,
    pub(crate) rankings: Rankings,
}

impl ClusterView {
    /// Puts a node, or replaces what is known of it; its tasks stay.
    pub fn put_node(&mut self, node: Node) {
        self.rankings.invalidate();
        let info = Arc::make_mut(self.nodes.entry(node.id.as_str().into()).or_default());
        info.resources.set_total(node.description.as_ref().and_then(|d| d.resources.as_ref()));
        info.node = Arc::new(node);
    }

    /// Forgets a node and what it held.
    pub fn remove_node(&mut self, node_id: &str) {
        self.rankings.invalidate();
        self.nodes.remove(node_id);
    }

    /// Takes note of a task's present state: held while assigned and not ended, and remembered as a failure if it
    /// failed. A task of an unknown node is ignored.
    pub fn put_task(&mut self, task: &Task) {
        let Some(info) = self.info_mut(&task.node_id) else { return };
        info.release(&task.id);
        let state = task.state();
        if task.is_on_node() {
            let not_evicted = task.eviction_reason.is_empty();
            let active = not_evicted && task.desired_state() <= TaskState::Complete;
            let (demand, claims) =
                (Arc::new(Demand::from_task(task)), task.assigned_generic_resources.clone());
            info.insert_task(&task.id, PlacedTask { demand, claims, active });
        }
        if matches!(state, TaskState::Failed | TaskState::Rejected) {
            info.record_failure(task);
        }
    }

    /// Takes note of what has become of a task. Most changes are of things that do not matter here.
    pub fn replace_task(&mut self, old: Option<&Task>, new: Option<&Task>) {
        if let (Some(old), Some(new)) = (old, new)
            && has_same_reservation(old, new)
        {
            return;
        }
        old.into_iter().for_each(|task| self.purge_task(task));
        new.into_iter().for_each(|task| self.put_task(task));
    }

    /// Frees what a task held.
    pub fn remove_task(&mut self, node_id: &str, task_id: &str) {
        if let Some(info) = self.info_mut(node_id) {
            info.release(task_id);
        }
    }

    /// Forgets a task, its failure too: as if it had never been put.
    pub fn purge_task(&mut self, task: &Task) {
        if let Some(info) = self.info_mut(&task.node_id) {
            info.release(&task.id);
            info.remove_failure(task);
        }
    }

    pub(crate) fn info_mut(&mut self, node_id: &str) -> Option<&mut NodeInfo> {
        self.rankings.invalidate();
        self.nodes.get_mut(node_id).map(Arc::make_mut)
    }

    /// Changes what a node holds. Unlike with [`Self::info_mut`], rankings are corrected and not made anew.
    pub(crate) fn update_node<R>(
        &mut self,
        node_id: &str,
        update: impl FnOnce(&mut NodeInfo) -> R,
    ) -> Option<R> {
        let result = update(Arc::make_mut(self.nodes.get_mut(node_id)?));
        self.rankings.mark_changed_by_id(node_id);
        Some(result)
    }

    /// What exactly a task has of its node's countable resources.
    pub fn claims(&self, node_id: &str, task_id: &str) -> &[GenericResource] {
        let placed = self.nodes.get(node_id).and_then(|info| info.tasks.get(task_id));
        placed.map_or(&[][..], |placed| &placed.claims)
    }

    /// One node.
    pub fn node(&self, node_id: &str) -> Option<&NodeInfo> {
        self.nodes.get(node_id).map(|info| &**info)
    }
}

/// Whether the task has neither begun nor ended to hold anything, and holds what it held.
fn has_same_reservation(old: &Task, new: &Task) -> bool {
    let key = |task: &Task| (task.desired_state, task.spec_version);
    old.is_on_node()
        && new.is_on_node()
        && key(old) == key(new)
        && old.node_id == new.node_id
        && old.eviction_reason == new.eviction_reason
        && old.assigned_generic_resources == new.assigned_generic_resources
        && old.endpoint == new.endpoint
        && old.spec == new.spec
}
