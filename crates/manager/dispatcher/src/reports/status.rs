//! Task status reports from agents. Reports are batched briefly, written in as few transactions as
//! their size allows, and acknowledged after commit.
//!
//! All nodes share the queue. So that one cannot delay the others, each has at most one report in
//! it, whose length is bounded by the number of the node's tasks.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use swarm_api::id::IdBuf;
use swarm_api::{Node, RejectedStatus, Task, TaskState, TaskStatusUpdate};
use swarm_orchestrator::task_status::record_task_statuses;
use swarm_raft_store::{StoreError, View};
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::{DispatchError, Shared};

/// Minimum interval between batches, so that one commit covers a burst. A report to an idle leader
/// is written at once.
const BATCH_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of updates per batch.
const MAX_BATCH_UPDATES: usize = 20_000;
/// Capacity of the report queue. Agents wait when it is full. It is large enough for one batch to
/// contain a report from each node. Such a batch updates tasks that are adjacent in the store, and
/// therefore copies far fewer of its pages per task.
pub(crate) const REPORT_QUEUE_CAPACITY: usize = 8192;

/// Maximum total size of the queued reports in bytes.
const MAX_QUEUED_BYTES: u32 = 64 << 20;

/// Limits the memory of queued reports, with one permit per byte. A report holds its permits until
/// it is written, because it remains queued even if its request is canceled.
pub(crate) struct ReportMemory(Arc<Semaphore>);

impl Default for ReportMemory {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_QUEUED_BYTES as usize)))
    }
}

impl ReportMemory {
    /// Waits until `updates` fit. A report that alone exceeds the limit waits
    /// until the queue is empty.
    pub(crate) async fn reserve(
        &self,
        updates: &[TaskStatusUpdate],
    ) -> Option<OwnedSemaphorePermit> {
        let bytes = size_of_val(updates) + updates.iter().map(Message::encoded_len).sum::<usize>();
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(MAX_QUEUED_BYTES);
        // The semaphore is never closed.
        Arc::clone(&self.0).acquire_many_owned(bytes).await.ok()
    }
}

/// Status updates from one agent request.
pub(crate) struct Report {
    pub(crate) node_id: IdBuf<Node>,
    pub(crate) updates: Vec<TaskStatusUpdate>,
    /// Releases the report's share of [`ReportMemory`] when dropped.
    pub(crate) _memory: Option<OwnedSemaphorePermit>,
    /// Lets the node's next report enter the queue when dropped.
    pub(crate) _turn: OwnedMutexGuard<()>,
    /// Receives the rejected updates after the report is committed.
    pub(crate) reply: oneshot::Sender<Result<Vec<RejectedStatus>, StoreError>>,
}

impl Report {
    /// Returns those of a batch's rejections that concern the tasks in this report.
    fn own_rejections(&self, rejected: &[RejectedStatus]) -> Vec<RejectedStatus> {
        rejected
            .iter()
            .filter(|rejected| self.updates.iter().any(|update| update.task_id == rejected.task_id))
            .cloned()
            .collect()
    }
}

/// Removes the updates of unknown tasks, and keeps only the last one for each state of a task.
/// Every update can rewrite its task, so a node could otherwise cause thousands of commits with one
/// report by alternating between two messages.
pub(crate) fn remove_redundant(view: &View, updates: &mut Vec<TaskStatusUpdate>) {
    let mut seen = HashSet::new();

    updates.reverse();
    updates.retain(|update| {
        let Some(task) = view.get::<Task>(update.task_id()) else { return false };
        let Some(status) = &update.status else { return false };
        seen.insert((task.id.as_str(), status.state()))
    });
    updates.reverse();
    // The queue's limit counts the elements, not the capacity.
    updates.shrink_to_fit();
}

/// Returns whether one of the updates advances the state of its task. That can happen only a few
/// times per task, whereas a node can change the other fields indefinitely.
pub(crate) fn advances_state(view: &View, updates: &[TaskStatusUpdate]) -> bool {
    updates.iter().any(|update| {
        let Some(task) = view.get::<Task>(update.task_id()) else { return false };
        let state = update.status.as_ref().map_or(task.state(), |status| status.state());
        // A state that is never stored would advance the task in every report.
        let storable = TaskState::Assigned..=TaskState::Rejected;
        !task.is_terminal() && state > task.state() && storable.contains(&state)
    })
}

/// Writes queued reports until the queue closes or this manager loses leadership.
pub(crate) async fn write_reports(
    shared: &Shared,
    reports: &mut mpsc::Receiver<Report>,
) -> Result<(), DispatchError> {
    let mut next_batch_at = Instant::now();
    while let Some(first) = reports.recv().await {
        let batch = collect_batch(first, reports, next_batch_at).await;
        let result = write_batch(shared, &batch).await;
        next_batch_at = Instant::now() + BATCH_INTERVAL;

        for report in batch {
            let response = match &result {
                Ok(rejected) => Ok(report.own_rejections(rejected)),
                Err(error) => Err(error.clone()),
            };
            // An agent that has stopped waiting will resend its report.
            let _ = report.reply.send(response);
        }

        if let Err(error) = result
            && error.is_leadership_lost()
        {
            return Err(DispatchError::Store(error));
        }
    }
    Ok(())
}

async fn write_batch(shared: &Shared, batch: &[Report]) -> Result<Vec<RejectedStatus>, StoreError> {
    let updates = batch.iter().flat_map(|r| r.updates.iter().map(|u| (&*r.node_id, u)));
    let mut updates: Vec<_> = updates.collect();
    // Sorted writes copy fewer pages of the store, because tasks with adjacent IDs share a page.
    // The sort is stable, so a task's updates remain in order.
    updates.sort_by(|(_, a), (_, b)| a.task_id.cmp(&b.task_id));
    record_task_statuses(&shared.store, &shared.clock, &updates).await
}

/// Collects the queued reports and those that arrive before `deadline`, until the batch is full.
async fn collect_batch(
    first: Report,
    reports: &mut mpsc::Receiver<Report>,
    deadline: Instant,
) -> Vec<Report> {
    let mut count = first.updates.len();
    let mut batch = vec![first];
    while count < MAX_BATCH_UPDATES {
        let mut next = reports.try_recv().ok();
        if next.is_none() && Instant::now() < deadline {
            next = timeout_at(deadline, reports.recv()).await.ok().flatten();
        }
        let Some(report) = next else { break };

        // An empty report also counts, so that the batch is bounded.
        count += report.updates.len().max(1);
        batch.push(report);
    }
    batch
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn large_report_waits_until_earlier_ones_are_written() {
        let task_id = "x".repeat(MAX_QUEUED_BYTES as usize / 2);
        let updates = [TaskStatusUpdate { task_id, status: None }];
        let memory = ReportMemory::default();
        let first = memory.reserve(&updates).now_or_never().unwrap();
        assert!(memory.reserve(&updates).now_or_never().is_none());
        drop(first);
        assert!(memory.reserve(&updates).now_or_never().is_some());
    }
}
