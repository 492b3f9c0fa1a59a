//! Indexes that persist across passes. Updating them takes time proportional to the number of
//! changes rather than the number of tasks. All data is derived from the view and can be rebuilt.

use std::cell::{Ref, RefCell};

use rustc_hash::FxHashMap;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{Node, NodeAvailability, Service, Task, Volume};
use swarm_raft_store::View;
use swarm_scheduler::ClusterView;

use super::addresses::AddressIndex;
use super::volumes::VolumeIndex;
use crate::orchestrate::clock_skew::ObservedTime;

/// State of a node from the perspective of one of its tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeCondition {
    /// The task can remain on the node, or has no node yet.
    Healthy,
    /// The task must move to another node and keeps running until then.
    Draining,
    /// The node is unreachable.
    Down,
    /// The node was removed from the cluster.
    Removed,
}

impl NodeCondition {
    fn for_node(node: &Node) -> NodeCondition {
        match node.availability() {
            _ if node.is_down() => NodeCondition::Down,
            NodeAvailability::Drain => NodeCondition::Draining,
            NodeAvailability::Active | NodeAvailability::Pause => NodeCondition::Healthy,
        }
    }
}

/// A store view and the indexes derived from it.
#[derive(Clone, Debug, Default)]
pub(crate) struct PassCache {
    view: View,
    // Passes modify this in place, because cloning it would cost more than the pass itself.
    scheduler_view: RefCell<ClusterView>,
    addresses: AddressIndex,
    volumes: VolumeIndex,
    node_conditions: FxHashMap<IdBuf<Node>, NodeCondition>,
    /// Set by the runner before each pass. `None` if the time is simulated, and so is never wrong.
    pub(crate) observed_time: Option<ObservedTime>,
}

impl PassCache {
    /// Builds the cache from `view`.
    pub(crate) fn new(view: &View) -> PassCache {
        let mut cache = PassCache::default();
        cache.update(view);
        cache
    }

    /// Applies the changes between the cached view and `view`.
    pub(crate) fn update(&mut self, view: &View) {
        let previous = std::mem::replace(&mut self.view, view.clone());
        let cluster = self.scheduler_view.get_mut();

        for (old, new) in view.changes_since::<Task>(&previous) {
            cluster.apply_task_change(old, new);
            self.volumes.replace_task(old, new);
            self.addresses.replace(old, new);
        }

        for (old, new) in view.changes_since::<Node>(&previous) {
            match (old, new) {
                (_, Some(node)) => {
                    cluster.put_node(node.clone());
                    self.node_conditions
                        .insert(node.id().to_owned(), NodeCondition::for_node(node));
                }
                (Some(removed), None) => {
                    cluster.remove_node(removed.id());
                    self.node_conditions.remove(removed.id());
                }
                (None, None) => {}
            }

            // The scheduler view ignores tasks on nodes that it does not know. Add those of a new
            // node again.
            if let (None, Some(node)) = (old, new) {
                for task in view.tasks_by_node(node.id()) {
                    cluster.put_task(task);
                }
            }

            self.addresses.replace(old, new);
            self.volumes.replace_node(old, new);
        }

        for (old, new) in view.changes_since::<Volume>(&previous) {
            self.volumes.replace_volume(old, new);
        }
        for (old, new) in view.changes_since::<Service>(&previous) {
            self.addresses.replace(old, new);
        }
    }

    pub(crate) fn view(&self) -> &View {
        &self.view
    }

    /// Returns the scheduler's view of nodes and tasks.
    pub(crate) fn scheduler_view(&self) -> Ref<'_, ClusterView> {
        self.scheduler_view.borrow()
    }

    /// Takes the scheduler view for modification. The caller must undo its changes and call
    /// `restore_scheduler_view`.
    pub(crate) fn take_scheduler_view(&self) -> ClusterView {
        self.scheduler_view.take()
    }

    pub(crate) fn restore_scheduler_view(&self, cluster: ClusterView) {
        self.scheduler_view.replace(cluster);
    }

    /// Returns the condition of a node, which a pass never changes.
    pub(crate) fn node_condition(&self, node_id: &Id<Node>) -> NodeCondition {
        self.node_conditions.get(node_id).copied().unwrap_or(NodeCondition::Removed)
    }

    pub(crate) fn volumes(&self) -> &VolumeIndex {
        &self.volumes
    }

    /// Returns the used addresses.
    pub(crate) fn addresses(&self) -> &AddressIndex {
        &self.addresses
    }
}
