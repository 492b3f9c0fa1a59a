//! Backlog for full reconciliation, which is needed after a leader election or node change. Passes
//! process it in batches, so that other writers and recent changes are not delayed.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Node, Service, Task};
use swarm_raft_store::View;

use super::scope::Scope;

/// Average number of tasks per batch. Takes about 100 ms, which does not noticeably delay other
/// writers.
const TASKS_PER_BATCH: usize = 20_000;

/// Service and node IDs to reconcile, consumed from the back.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    services: Vec<IdBuf<Service>>,
    nodes: Vec<IdBuf<Node>>,
    /// Number of remaining batches.
    remaining_batches: usize,
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.remaining_batches == 0
    }

    /// Reduces a full scope to its urgent parts and queues the rest. Networks are never deferred,
    /// because there are few and other objects depend on them.
    pub(crate) fn defer_full_scope(&mut self, scope: &mut Scope, view: &View) {
        if std::mem::take(&mut scope.all_nodes) || scope.full {
            // Any node may need to gain or release an address.
            let nodes = view.all::<Node>().map(|n| n.id());
            self.nodes = requeue(nodes.collect(), &self.nodes);
            self.remaining_batches = view.count::<Task>() / TASKS_PER_BATCH + 1;
        }

        if !scope.full {
            return;
        }

        // Replace the full scope with the parts that are not queued.
        self.services = requeue(service_ids(view), &self.services);
        scope.full = false;
        scope.allocate_networks = true;
        scope.all_volumes = true;
        scope.retry_waiting = true;

        // The tasks of a node that has just failed or started to drain must not wait for their
        // batch. Neither must global services, which may need a task on a new node.
        let changed = std::mem::take(&mut scope.changed_nodes);
        for node_id in changed {
            scope.services.extend(view.tasks_by_node(&node_id).map(|t| t.service_id().to_owned()));
            scope.nodes_to_enforce.insert(node_id);
        }

        let global = view.all::<Service>().filter(|service| service.is_global());
        scope.services.extend(global.map(|service| service.id().to_owned()));
    }

    /// Moves the next batch into `scope`.
    pub(crate) fn take_batch(&mut self, scope: &mut Scope) {
        if self.remaining_batches == 0 {
            return;
        }

        scope.services.extend(take_share(&mut self.services, self.remaining_batches));
        scope.nodes_to_enforce.extend(take_share(&mut self.nodes, self.remaining_batches));
        self.remaining_batches -= 1;
    }
}

/// Removes one of `batches` equal shares from the back of `queue`, rounding up.
fn take_share<T>(queue: &mut Vec<T>, batches: usize) -> Vec<T> {
    let share = queue.len().div_ceil(batches);
    queue.split_off(queue.len() - share)
}

/// Returns `all` as a queue that is consumed from the back. The entries that were still `pending`
/// in the previous queue are consumed first. If nodes change continuously, the queue is rebuilt
/// before it is empty, and its last entries would otherwise never be reached.
fn requeue<T>(all: Vec<&Id<T>>, pending: &[IdBuf<T>]) -> Vec<IdBuf<T>> {
    let pending: BTreeSet<&Id<T>> = pending.iter().map(|id| &**id).collect();
    let (carried_over, remaining): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|id| pending.contains(*id));
    carried_over.into_iter().chain(remaining).rev().map(Id::to_owned).collect()
}

/// Returns all service IDs, including deleted services that still have tasks, in priority order so
/// that higher-priority services get scarce resources first.
fn service_ids(view: &View) -> Vec<&Id<Service>> {
    let mut service_ids: BTreeSet<&Id<Service>> = view.all::<Service>().map(|s| s.id()).collect();
    service_ids.extend(view.first_task_per_service().map(|t| t.service_id()));
    let mut service_ids: Vec<&Id<Service>> = service_ids.into_iter().collect();
    service_ids.sort_by_key(|id| Reverse(view.get::<Service>(id).map(Service::priority)));
    service_ids
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::testing::World;

    #[test]
    fn services_on_changed_node_bypass_backlog() {
        let mut world = World::new(&["a"]);
        world.create_service("web", 1, |_| {});
        world.create_service("idle", 0, |_| {});
        world.run_pass();
        let changed_nodes = BTreeSet::from([IdBuf::new("a")]);
        let mut scope = Scope { full: true, changed_nodes, ..Scope::default() };
        let mut backlog = Backlog::default();
        backlog.defer_full_scope(&mut scope, &world.store.view());
        assert_eq!(scope.services, BTreeSet::from([IdBuf::new("web")]));
        backlog.take_batch(&mut scope);
        assert_eq!(scope.services.len(), 2);
        assert!(backlog.is_empty());
    }

    #[test]
    fn new_network_does_not_queue_the_nodes() {
        let mut world = World::new(&["a"]);
        world.run_passes();
        let mut events = world.store.subscribe();
        world.create_network("app", |_| {});
        world.run_passes();

        let mut scope = Scope::default();
        while let Some(commit) = events.next().now_or_never() {
            commit.unwrap().changes.iter().for_each(|change| scope.add_change(change));
        }
        let mut backlog = Backlog::default();
        backlog.defer_full_scope(&mut scope, &world.store.view());
        assert!(scope.allocate_networks && backlog.is_empty());
    }

    #[test]
    fn requeue_prioritizes_pending_entries() {
        let pending = ["c", "b"].map(IdBuf::new);
        // The queue is consumed from the back.
        let [a, b, c, d] = ["a", "b", "c", "d"].map(Id::<Node>::new);
        assert_eq!(requeue(vec![a, b, c, d], &pending), [d, a, c, b]);
        assert_eq!(requeue(vec![a, b], &[]), [b, a]);
    }
}
