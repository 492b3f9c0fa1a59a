//! The scheduler's view of the cluster.
//!
//! The caller keeps the view in sync with the store by adding and removing nodes and tasks
//! individually. The operations are idempotent. A node must be added before its tasks.

use std::collections::HashMap;
use std::sync::Arc;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{GenericResource, Node, PlacementStrategy, Service, Task, TaskState};

use crate::node::{NodeInfo, PlacedTask};
use crate::nodes::Nodes;
use crate::preempt::DisruptionBudget;
use crate::ranking_cache::Rankings;
use crate::reservation::RecentReservations;

/// All nodes and their assigned tasks. Clones share unmodified data.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterView {
    pub(crate) nodes: Nodes,
    /// Strategy for choosing among eligible nodes.
    pub strategy: PlacementStrategy,
    /// Priorities by service ID if preemption is enabled; `None` if it is disabled.
    pub priorities: Option<HashMap<IdBuf<Service>, i32>>,
    /// Limits on the preemption of the services that have one.
    pub disruption_budgets: HashMap<IdBuf<Service>, DisruptionBudget>,
    pub(crate) rankings: Rankings,
    pub(crate) reservations: RecentReservations,
}

impl ClusterView {
    /// Inserts or updates a node, preserving its tasks.
    pub fn put_node(&mut self, node: Node) {
        self.rankings.invalidate();
        let info = Arc::make_mut(self.nodes.get_or_insert(node.id()));
        info.resources.set_total(node.description.as_ref().and_then(|d| d.resources.as_ref()));
        info.node = Arc::new(node);
    }

    /// Removes a node and its tasks.
    pub fn remove_node(&mut self, node_id: &Id<Node>) {
        self.rankings.invalidate();
        self.nodes.remove(node_id);
    }

    /// Records the current state of a task. An assigned, non-terminal task reserves resources, and
    /// a failed task is added to the node's failure history. Tasks on unknown nodes are ignored.
    pub fn put_task(&mut self, task: &Task) {
        let Some(node_id) = task.node_id() else { return };
        let Some(info) = self.nodes.get_mut(node_id).map(Arc::make_mut) else { return };
        self.rankings.invalidate();
        info.release(task.id());

        let state = task.state();
        if task.occupies_node() {
            let not_evicted = task.eviction_reason.is_empty();
            let active = not_evicted && task.desired_state() <= TaskState::Complete;
            let reservation = self.reservations.for_task(task);
            let generic_resources = task.assigned_generic_resources.clone();
            info.insert_task(task.id(), PlacedTask { reservation, generic_resources, active });
        }
        if matches!(state, TaskState::Failed | TaskState::Rejected) {
            info.record_failure(task);
        }
    }

    /// Applies a task change. Most changes do not affect scheduling and are skipped.
    pub fn apply_task_change(&mut self, old: Option<&Task>, new: Option<&Task>) {
        if let (Some(old), Some(new)) = (old, new)
            && has_same_reservation(old, new)
        {
            return;
        }

        if let Some(task) = old {
            self.remove_task(task);
        }
        if let Some(task) = new {
            self.put_task(task);
        }
    }

    /// Releases the resources of a task.
    pub fn release_task(&mut self, node_id: &Id<Node>, task_id: &Id<Task>) {
        if let Some(info) = self.node_mut(node_id) {
            info.release(task_id);
        }
    }

    /// Removes a task, including its entry in the failure history.
    pub fn remove_task(&mut self, task: &Task) {
        if let Some(node_id) = task.node_id()
            && let Some(info) = self.node_mut(node_id)
        {
            info.release(task.id());
            info.remove_failure(task);
        }
    }

    pub(crate) fn node_mut(&mut self, node_id: &Id<Node>) -> Option<&mut NodeInfo> {
        self.rankings.invalidate();
        self.nodes.get_mut(node_id).map(Arc::make_mut)
    }

    /// Modifies the tasks of a node. Unlike [`Self::node_mut`], this updates the cached rankings
    /// incrementally instead of invalidating them.
    pub(crate) fn update_node_tasks<R>(
        &mut self,
        node_id: &Id<Node>,
        update: impl FnOnce(&mut NodeInfo) -> R,
    ) -> Option<R> {
        let result = update(Arc::make_mut(self.nodes.get_mut(node_id)?));
        self.rankings.mark_changed_by_id(node_id);
        Some(result)
    }

    /// Returns the generic resources assigned to a task.
    pub fn assigned_generic_resources(
        &self,
        node_id: &Id<Node>,
        task_id: &Id<Task>,
    ) -> &[GenericResource] {
        let placed = self.nodes.get(node_id).and_then(|info| info.tasks.get(task_id));
        placed.map_or(&[][..], |placed| &placed.generic_resources)
    }

    /// Returns a node by ID.
    pub fn node(&self, node_id: &Id<Node>) -> Option<&NodeInfo> {
        self.nodes.get(node_id).map(|info| &**info)
    }
}

/// Returns whether the change from `old` to `new` leaves the task's reservation unchanged.
fn has_same_reservation(old: &Task, new: &Task) -> bool {
    old.occupies_node()
        && new.occupies_node()
        && old.desired_state == new.desired_state
        && old.spec_version == new.spec_version
        && old.node_id == new.node_id
        && old.eviction_reason == new.eviction_reason
        && old.assigned_generic_resources == new.assigned_generic_resources
        && old.endpoint == new.endpoint
        && old.spec == new.spec
}
