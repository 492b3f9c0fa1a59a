//! What passes know of the whole state, kept from one pass to the next. Following a new view costs as much as has changed, so
//! a pass does not read a million tasks because of one. All of it follows from the view: nothing is lost with it.

use std::cell::{Ref, RefCell};

use swarm_api::{Node, Service, Task};
use swarm_raft_store::View;
use swarm_scheduler::ClusterView;

use super::addresses::Addresses;

/// A view, and what was made of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct PassCache {
    view: View,
    // Passes work in it: a copy would cost more than all they do there.
    cluster: RefCell<ClusterView>,
    addresses: Addresses,
}

impl PassCache {
    /// Reads all of `view`.
    pub(crate) fn new(view: &View) -> PassCache {
        let mut cache = PassCache::default();
        cache.update(view);
        cache
    }

    /// Takes in all that has changed since.
    pub(crate) fn update(&mut self, view: &View) {
        let previous = std::mem::replace(&mut self.view, view.clone());
        let cluster = self.cluster.get_mut();
        for (old, new) in view.changes_since::<Task>(&previous) {
            cluster.replace_task(old, new);
            self.addresses.replace(old, new);
        }
        for (old, new) in view.changes_since::<Node>(&previous) {
            match new {
                Some(node) => cluster.put_node(node.clone()),
                None => old.iter().for_each(|node| cluster.remove_node(&node.id)),
            }
            if let (None, Some(node)) = (old, new) {
                // They were of no node until now.
                view.tasks_of_node(&node.id).for_each(|task| cluster.put_task(task));
            }
            self.addresses.replace(old, new);
        }
        for (old, new) in view.changes_since::<Service>(&previous) {
            self.addresses.replace(old, new);
        }
    }

    pub(crate) fn view(&self) -> &View {
        &self.view
    }

    /// Nodes and tasks as the scheduler sees them.
    pub(crate) fn cluster(&self) -> Ref<'_, ClusterView> {
        self.cluster.borrow()
    }

    /// Takes that out to work in it. Whoever does gives it back as it was.
    pub(crate) fn take_cluster(&self) -> ClusterView {
        self.cluster.take()
    }

    pub(crate) fn restore_cluster(&self, cluster: ClusterView) {
        self.cluster.replace(cluster);
    }

    /// The addresses in use.
    pub(crate) fn addresses(&self) -> &Addresses {
        &self.addresses
    }
}
