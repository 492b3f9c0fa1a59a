//! Batches new tasks during a deployment to many nodes. A commit assigns about one task to each
//! node, and a message and its status report cost the leader more than the task itself.
//!
//! The first tasks of a deployment, tasks with dependencies, and changes to assigned tasks are
//! never delayed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::id::IdBuf;
use swarm_api::{Node, Task};
use tokio::time::Instant;

use super::affected::Affected;

/// Minimum number of nodes in a batch for the next batch to be delayed.
const MIN_NODES: u32 = 100;
/// Delay of the next batch for each node in the previous batch.
const INTERVAL_PER_NODE: Duration = Duration::from_micros(200);
const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// New tasks that the sessions have not been notified of yet.
#[derive(Debug, Default)]
pub(super) struct TaskBatch {
    tasks_by_node: BTreeMap<IdBuf<Node>, BTreeSet<IdBuf<Task>>>,
    /// Earliest time of the next batch, or `None` if it need not wait.
    not_before: Option<Instant>,
}

impl TaskBatch {
    /// Returns the time at which [`Self::pace`] releases the delayed tasks, if there are any.
    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.tasks_by_node.is_empty() { None } else { self.not_before }
    }

    /// Starts the next set of changes with the delayed tasks. The caller adds new commits to it,
    /// and passes it to [`Self::pace`].
    pub(super) fn resume(&mut self) -> Affected {
        let mut changes = Affected::default();
        changes.tasks_by_node = std::mem::take(&mut self.tasks_by_node);
        changes
    }

    /// Takes the tasks out of `changes`, which must come from [`Self::resume`], if they can wait.
    pub(super) fn pace(&mut self, changes: &mut Affected, now: Instant) {
        if !changes.has_task_updates && self.not_before.is_some_and(|time| now < time) {
            self.tasks_by_node = std::mem::take(&mut changes.tasks_by_node);
            return;
        }

        // The tasks are sent now. The more nodes they reach, the longer the next batch waits.
        let nodes = u32::try_from(changes.tasks_by_node.len()).unwrap_or(u32::MAX);
        let interval = INTERVAL_PER_NODE.saturating_mul(nodes).min(MAX_INTERVAL);
        self.not_before = if nodes >= MIN_NODES { Some(now + interval) } else { None };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a task to each of `nodes` nodes, and returns the number of tasks that are sent.
    fn send(batch: &mut TaskBatch, nodes: u32, is_update: bool, now: Instant) -> usize {
        let mut changes = batch.resume();
        for node in 0..nodes {
            let tasks = changes.tasks_by_node.entry(IdBuf::new(node.to_string())).or_default();
            tasks.insert(IdBuf::new(tasks.len().to_string()));
        }
        changes.has_task_updates = is_update;
        batch.pace(&mut changes, now);
        changes.tasks_by_node.values().flatten().count()
    }

    #[test]
    fn small_deployments_are_not_delayed() {
        let (batch, now) = (&mut TaskBatch::default(), Instant::now());
        assert_eq!([(); 2].map(|()| send(batch, 99, false, now)), [99, 99]);
    }

    #[test]
    fn delayed_tasks_are_sent_at_the_deadline_or_with_an_update() {
        let (batch, now) = (&mut TaskBatch::default(), Instant::now());
        assert_eq!([(); 3].map(|()| send(batch, 6000, false, now)), [6000, 0, 0]);
        let later = now + MAX_INTERVAL;
        assert_eq!(batch.deadline(), Some(later));
        assert_eq!((send(batch, 0, false, later), batch.deadline()), (12_000, None));
        assert_eq!([false, true].map(|is_update| send(batch, 1, is_update, later)), [0, 2]);
    }
}
