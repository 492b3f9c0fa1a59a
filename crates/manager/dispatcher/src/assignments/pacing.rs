//! Limits the rate of endpoint updates while many tasks start or stop. Each update makes every node
//! on the service's networks compute their tables again, so one update per task would cost the
//! square of the number of tasks on each node.
//!
//! Only the normal progress of tasks is delayed. These changes are sent in the next round, with
//! everything that was delayed: a new address, a withdrawn backend, the first ready task of a
//! service, and the change after which none of its tasks is starting or stopping.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Network, Node, Service, Task, TaskState};
use swarm_raft_store::View;
use tokio::time::Instant;

use crate::assignments::affected::Affected;
use crate::assignments::endpoint::{is_ready, is_routable};

/// The interval between updates is this time multiplied by the numbers of nodes and tasks, because
/// the cost of an update is proportional to both. For example, 10 nodes and 1,000 tasks give 400
/// ms.
const INTERVAL_PER_NODE_AND_TASK: Duration = Duration::from_micros(40);
const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// Endpoint changes that the sessions have not been notified of yet.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    /// Delayed services, each with its affected networks.
    services: BTreeMap<IdBuf<Service>, BTreeSet<IdBuf<Network>>>,
    /// Delayed services whose backends in the HTTP proxy changed too.
    routed: BTreeSet<IdBuf<Service>>,
    /// Services that still have starting or stopping tasks, but whose first ready task has been
    /// sent.
    serving: BTreeSet<IdBuf<Service>>,
    /// Earliest time of the next update that is not urgent.
    next_update: Option<Instant>,
}

impl Pacer {
    /// Returns the time at which [`Self::pace`] releases the delayed changes, if there are any.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if self.services.is_empty() { None } else { self.next_update }
    }

    /// Delays the endpoint changes by taking them out of `changes` if all of them can wait.
    /// Otherwise, adds the changes that were delayed earlier to `changes`.
    pub(crate) fn pace(&mut self, view: &View, changes: &mut Affected, now: Instant) {
        let mut can_wait = !changes.is_urgent && self.next_update.is_some_and(|next| now < next);
        // Every service must be observed, even once it is clear that the update cannot wait.
        for id in changes.services.keys() {
            can_wait &= self.observe(view, id);
        }

        if can_wait {
            for (id, networks) in std::mem::take(&mut changes.services) {
                self.routed.extend(changes.http.services.take(&id));
                self.services.entry(id).or_default().extend(networks);
            }
            return;
        }

        for (id, networks) in std::mem::take(&mut self.services) {
            changes.services.entry(id).or_default().extend(networks);
        }
        changes.http.services.append(&mut self.routed);
        if !changes.services.is_empty() {
            self.next_update = Some(now + interval(view.count::<Node>(), view.count::<Task>()));
        }
    }

    /// Records the state of a changed service. Returns whether its update can wait for further
    /// changes.
    fn observe(&mut self, view: &View, id: &Id<Service>) -> bool {
        let in_transition = view.tasks_by_service(id).any(|task| is_in_transition(view, task));
        if in_transition && view.tasks_by_service(id).any(|task| is_ready(view, task)) {
            // Clients are waiting for the first ready task. Later ones only add capacity.
            let is_first_ready = self.serving.insert(id.to_owned());
            return !is_first_ready;
        }

        // If no task is in transition, this is the service's last change, which is sent at once.
        self.serving.remove(id);
        in_transition
    }
}

/// Returns whether the task is starting or stopping, so that its endpoint will change again.
fn is_in_transition(view: &View, task: &Task) -> bool {
    let desired = task.desired_state();
    let is_starting = task.state() < TaskState::Running && desired >= TaskState::Running;
    (is_starting || desired >= TaskState::Shutdown) && is_routable(view, task)
}

fn interval(nodes: usize, tasks: usize) -> Duration {
    let pairs = u32::try_from(nodes.saturating_mul(tasks)).unwrap_or(u32::MAX);
    INTERVAL_PER_NODE_AND_TASK.saturating_mul(pairs).min(MAX_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_is_negligible_in_small_clusters_and_bounded_in_large_ones() {
        assert!(interval(3, 30) < Duration::from_millis(5));
        assert_eq!(interval(50, 500), MAX_INTERVAL);
        assert_eq!(interval(usize::MAX, 2), MAX_INTERVAL);
    }
}
