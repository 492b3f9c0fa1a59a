//! Queue of task statuses for the managers. Only the latest status of each task is kept.
//!
//! A pushed status is written to the task store and becomes *pending*. The session takes pending
//! statuses as a [`Batch`], and they are then *in flight*. If the call fails, they become pending
//! again, unless the task has a newer status. A status is *undelivered* until the managers have
//! accepted or rejected it, which may take several sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{RejectedStatus, Task, TaskState, TaskStatus, TaskStatusUpdate};
use tokio::sync::{Notify, broadcast, watch};
use tokio::time::{Instant, timeout};

use crate::tasks::store::TaskStore;

/// Maximum number of statuses per call.
const MAX_BATCH_LEN: usize = 2_000;
/// Maximum batch size in bytes, unless a single status is larger. Managers accept messages of up to
/// 8 MiB.
const MAX_BATCH_BYTES: usize = 2 << 20;
/// Minimum interval between calls while tasks are being prepared.
const BURST_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum number of rejected statuses retained for diagnostics.
const MAX_REJECTED: usize = 100;

/// Number of state changes buffered for a slow subscriber.
const CHANGE_BUFFER_SIZE: usize = 1024;

/// A task before and after a state change.
#[derive(Clone, Debug)]
pub struct StatusChange {
    pub previous: Arc<Task>,
    pub current: Arc<Task>,
}

/// Queue of pending task statuses. Clones share the queue.
#[derive(Clone)]
pub struct StatusQueue {
    shared: Arc<Shared>,
}

/// Statuses in flight. Dropping a batch without completing it requeues them. Otherwise a session
/// that closes during a call could lose a final status, and the managers would consider the task
/// running indefinitely.
pub struct Batch {
    status_queue: StatusQueue,
    updates: Vec<TaskStatusUpdate>,
}

impl Batch {
    /// Returns the statuses to send, at most one per task.
    pub fn updates(&self) -> &[TaskStatusUpdate] {
        &self.updates
    }

    /// Marks the batch as delivered. The statuses in `rejected` are recorded and not retried.
    pub fn complete(mut self, rejected: Vec<RejectedStatus>) {
        self.status_queue.mark_delivered(&self.updates);

        let mut problems = self.status_queue.shared.problems.lock();
        problems.failing = None;
        for update in self.updates.drain(..) {
            problems.rejected.remove(update.task_id());
        }

        for status in rejected {
            let task_id = status.task_id().to_owned();
            let reason = status.reason;
            tracing::warn!(task = %task_id, %reason, "managers rejected task status");
            problems.rejected.insert(task_id, reason);
        }
        while problems.rejected.len() > MAX_REJECTED {
            problems.rejected.pop_first();
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        if !self.updates.is_empty() {
            self.status_queue.requeue(std::mem::take(&mut self.updates));
        }
    }
}

struct Shared {
    /// All tasks on this node with their latest status.
    tasks: Mutex<BTreeMap<IdBuf<Task>, Arc<Task>>>,
    /// Statuses that have not been sent yet, by task ID.
    pending: Mutex<BTreeMap<IdBuf<Task>, TaskStatus>>,
    /// IDs of the tasks whose latest status is pending or in flight. The channel is also notified
    /// whenever a status is pushed or a task is removed, so waiters use it to watch `tasks` too.
    undelivered: watch::Sender<BTreeSet<IdBuf<Task>>>,
    changes: broadcast::Sender<StatusChange>,
    status_available: Notify,
    store: TaskStore,
    problems: Mutex<DeliveryProblems>,
}

/// Status delivery failures.
#[derive(Clone, Debug, Default)]
pub struct DeliveryProblems {
    /// Time of the first of the current consecutive failed calls, and the most recent error.
    pub failing: Option<(Instant, String)>,
    /// Rejection reason by task ID, for tasks with a rejected latest status.
    pub rejected: BTreeMap<IdBuf<Task>, String>,
}

impl StatusQueue {
    /// Creates an empty queue that writes each status to `store`.
    pub fn new(store: TaskStore) -> Self {
        let shared = Shared {
            tasks: Mutex::default(),
            pending: Mutex::default(),
            undelivered: watch::Sender::default(),
            changes: broadcast::Sender::new(CHANGE_BUFFER_SIZE),
            status_available: Notify::new(),
            store,
            problems: Mutex::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Replaces the status of a task in memory only. It is neither stored nor sent.
    pub fn record(&self, task: &Task, status: TaskStatus) {
        let current = Arc::new(Task { status: Some(status), ..task.clone() });
        let previous = self.shared.tasks.lock().insert(task.id().to_owned(), current.clone());
        if let Some(previous) = previous
            && previous.state() != current.state()
        {
            // There are usually no subscribers.
            let _ = self.shared.changes.send(StatusChange { previous, current });
        }
    }

    /// Replaces the status of a task, stores it and queues it for the managers.
    pub fn push(&self, task: &Task, mut status: TaskStatus) {
        status.truncate_messages();
        self.shared.store.save(task, &status);
        self.record(task, status.clone());

        let mut pending = self.shared.pending.lock();
        pending.insert(task.id().to_owned(), status);
        self.shared.undelivered.send_modify(|ids| {
            ids.insert(task.id().to_owned());
        });
        self.shared.status_available.notify_one();
    }

    /// Queues the status of a started task again if it is ahead of the one in `assigned`. Managers
    /// that were reverted or recovered have forgotten statuses that they had accepted, and those of
    /// version 0.1 have dropped the task's data.
    pub fn resend_if_ahead(&self, assigned: &Task) {
        // The lock keeps this status from overtaking a newer one.
        let mut pending = self.shared.pending.lock();
        let Some(local) = self.shared.tasks.lock().get(assigned.id()).cloned() else { return };
        let lacks_data = !assigned.is_terminal() && assigned.data().is_none();
        let is_ahead = local.state() > assigned.state() || (lacks_data && local.data().is_some());
        if local.state() < TaskState::Running || !is_ahead {
            return;
        }

        pending.insert(local.id().to_owned(), local.status.clone().unwrap_or_default());
        self.shared.status_available.notify_one();
    }

    /// Removes a task that no longer exists on this node.
    pub fn remove(&self, task_id: &Id<Task>) {
        self.shared.store.remove(task_id);
        self.shared.tasks.lock().remove(task_id);
        // Wake `wait_terminated` and `wait_for_burst`.
        self.shared.undelivered.send_modify(|_| {});
    }

    /// Waits until the managers have accepted or rejected the latest status of a task.
    pub async fn wait_delivered(&self, task_id: &Id<Task>) {
        // The channel cannot close, because `self` holds the sender.
        let _ = self.shared.undelivered.subscribe().wait_for(|ids| !ids.contains(task_id)).await;
    }

    /// Waits until a task has terminated or does not exist on this node.
    pub async fn wait_terminated(&self, task_id: &Id<Task>) {
        let mut changes = self.shared.undelivered.subscribe();
        while self.is_live(task_id) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until this node's tasks, with their latest status, satisfy `condition`.
    pub async fn wait_for_tasks(&self, condition: impl Fn(&[Arc<Task>]) -> bool) {
        let mut changes = self.shared.undelivered.subscribe();
        while !condition(&self.tasks()) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn is_live(&self, task_id: &Id<Task>) -> bool {
        self.shared.tasks.lock().get(task_id).is_some_and(|task| !task.is_terminal())
    }

    /// Delays the next batch while tasks are being prepared, for at most `BURST_INTERVAL`. If many
    /// tasks start together, their statuses then need only a few Raft commits. The wait ends with
    /// the last preparation, so that it does not delay the last task.
    pub async fn wait_for_burst(&self) {
        let mut changes = self.shared.undelivered.subscribe();
        let settled = async {
            while self.is_preparing_any() {
                if changes.changed().await.is_err() {
                    return;
                }
            }
        };
        let _ = timeout(BURST_INTERVAL, settled).await;
    }

    fn is_preparing_any(&self) -> bool {
        self.shared.tasks.lock().values().any(|task| task.state() == TaskState::Preparing)
    }

    /// Returns this node's tasks with their latest status.
    pub fn tasks(&self) -> Vec<Arc<Task>> {
        self.shared.tasks.lock().values().cloned().collect()
    }

    /// Subscribes to task state changes.
    pub fn subscribe_changes(&self) -> broadcast::Receiver<StatusChange> {
        self.shared.changes.subscribe()
    }

    /// Waits for pending statuses and returns the next batch.
    pub async fn take_batch(&self) -> Batch {
        loop {
            let updates = self.pop_updates();
            if !updates.is_empty() {
                return Batch { status_queue: self.clone(), updates };
            }
            self.shared.status_available.notified().await;
        }
    }

    /// Returns the current status delivery failures.
    pub fn problems(&self) -> DeliveryProblems {
        self.shared.problems.lock().clone()
    }

    /// Records a failed call.
    pub fn record_failure(&self, reason: &str) {
        let mut problems = self.shared.problems.lock();
        let since = match problems.failing {
            Some((since, _)) => since,
            None => Instant::now(),
        };
        problems.failing = Some((since, reason.to_owned()));
    }

    /// Records the delivery of the statuses that have not been superseded.
    fn mark_delivered(&self, updates: &[TaskStatusUpdate]) {
        let pending = self.shared.pending.lock();
        self.shared.undelivered.send_modify(|ids| {
            for update in updates.iter().filter(|update| !pending.contains_key(update.task_id())) {
                ids.remove(update.task_id());
            }
        });
    }

    /// Requeues statuses that have not been superseded.
    fn requeue(&self, updates: Vec<TaskStatusUpdate>) {
        let mut pending = self.shared.pending.lock();
        for update in updates {
            let task_id = update.task_id().to_owned();
            if let Some(status) = update.status {
                pending.entry(task_id).or_insert(status);
            }
        }
        self.shared.status_available.notify_one();
    }

    fn pop_updates(&self) -> Vec<TaskStatusUpdate> {
        let mut pending = self.shared.pending.lock();
        let mut updates = Vec::new();
        let mut bytes = 0;

        while let Some(next) = pending.first_entry() {
            bytes += next.get().encoded_len();
            // The first status is always taken, so that an oversized one cannot block the queue.
            let is_full = updates.len() == MAX_BATCH_LEN || bytes > MAX_BATCH_BYTES;
            if is_full && !updates.is_empty() {
                break;
            }
            let (task_id, status) = next.remove_entry();
            updates.push(TaskStatusUpdate { task_id: task_id.into(), status: Some(status) });
        }

        updates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(state: TaskState) -> TaskStatus {
        TaskStatus { state: state.into(), ..TaskStatus::default() }
    }

    #[tokio::test]
    async fn sends_only_latest_status() {
        let dir = tempfile::tempdir().unwrap();
        let status_queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
        let task = Task { id: "t1".into(), ..Task::default() };
        status_queue.push(&task, status(TaskState::Accepted));
        status_queue.push(&task, status(TaskState::Preparing));
        let batch = status_queue.take_batch().await;
        assert_eq!(batch.updates().len(), 1);
        assert_eq!(batch.updates()[0].status.as_ref().unwrap().state(), TaskState::Preparing);
        assert_eq!(status_queue.tasks()[0].state(), TaskState::Preparing);
        status_queue.remove(Id::new("t1"));
        assert!(status_queue.tasks().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn burst_shares_batches_and_its_end_is_not_delayed() {
        let dir = tempfile::tempdir().unwrap();
        let queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
        let desired_state = TaskState::Running.into();
        let task = |n: u32| Task { id: format!("t{n}"), desired_state, ..Task::default() };
        (0..22).for_each(|n| queue.push(&task(n), status(TaskState::Preparing)));
        let start_tasks = async {
            for n in 0..22 {
                tokio::time::sleep(BURST_INTERVAL / 10).await;
                queue.push(&task(n), status(TaskState::Running));
            }
            Instant::now()
        };
        let send_four_batches = async {
            queue.take_batch().await.complete(Vec::new());
            for _ in 0..3 {
                queue.wait_for_burst().await;
                queue.take_batch().await.complete(Vec::new());
            }
            Instant::now()
        };
        let (started, sent) = tokio::join!(start_tasks, send_four_batches);
        assert_eq!(sent, started);
        assert!(queue.pop_updates().is_empty());
    }

    #[tokio::test]
    async fn truncates_long_messages_before_storing_and_sending() {
        let dir = tempfile::tempdir().unwrap();
        let store = TaskStore::open(dir.path()).unwrap();
        let status_queue = StatusQueue::new(store.clone());
        let text = format!("unsafe layer entry {}: too long", "x".repeat(10 << 20));
        let (message, err) = (text.clone(), text);
        let long = TaskStatus { message, err, ..status(TaskState::Rejected) };
        status_queue.push(&Task { id: "long".into(), ..Task::default() }, long);
        status_queue
            .push(&Task { id: "short".into(), ..Task::default() }, status(TaskState::Running));
        let batch = status_queue.take_batch().await;
        assert_eq!(batch.updates().len(), 2, "long status should not block the other status");
        let sent = batch.updates()[0].status.clone().unwrap();
        assert!(sent.encoded_len() < 4096 && sent.err.ends_with("x: too long"), "{}", sent.err);
        let stored = store.load_tasks().unwrap();
        assert!(stored.iter().all(|task| task.encoded_len() < 4096));
    }

    #[tokio::test]
    async fn batch_respects_message_size_limit() {
        let dir = tempfile::tempdir().unwrap();
        let status_queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
        let long = TaskStatus { err: "x".repeat(1024), ..status(TaskState::Failed) };
        for n in 0..3000 {
            status_queue.push(&Task { id: format!("t{n}"), ..Task::default() }, long.clone());
        }
        let batch = status_queue.take_batch().await;
        let bytes: usize = batch.updates().iter().map(Message::encoded_len).sum();
        assert!(bytes < 3 << 20 && batch.updates().len() > 1000, "{bytes}");
    }

    #[tokio::test]
    async fn rejection_is_cleared_by_newer_accepted_status() {
        let dir = tempfile::tempdir().unwrap();
        let status_queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
        let task = Task { id: "t1".into(), ..Task::default() };
        status_queue.push(&task, status(TaskState::Accepted));
        status_queue.record_failure("no response");
        assert_eq!(status_queue.problems().failing.unwrap().1, "no response");
        let rejected = RejectedStatus { task_id: "t1".into(), reason: "too large".into() };
        status_queue.take_batch().await.complete(vec![rejected]);
        assert!(status_queue.problems().failing.is_none());
        assert_eq!(status_queue.problems().rejected[Id::new("t1")], "too large");
        status_queue.push(&task, status(TaskState::Running));
        status_queue.take_batch().await.complete(Vec::new());
        assert!(status_queue.problems().rejected.is_empty());
    }

    #[tokio::test]
    async fn requeued_batch_does_not_overwrite_newer_status() {
        let dir = tempfile::tempdir().unwrap();
        let status_queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
        let task = Task { id: "t1".into(), ..Task::default() };
        status_queue.push(&task, status(TaskState::Accepted));
        let batch = status_queue.take_batch().await;
        status_queue.push(&task, status(TaskState::Running));
        drop(batch);
        let retry = status_queue.take_batch().await;
        assert_eq!(retry.updates()[0].status.as_ref().unwrap().state(), TaskState::Running);
        retry.complete(Vec::new());
        assert!(status_queue.pop_updates().is_empty());
    }

    #[tokio::test]
    async fn in_flight_batch_is_resent_by_next_session() {
        let dir = tempfile::tempdir().unwrap();
        let status_queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
        status_queue
            .push(&Task { id: "t1".into(), ..Task::default() }, status(TaskState::Shutdown));
        let sending = async {
            let _batch = status_queue.take_batch().await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = sending => {}
            () = std::future::ready(()) => {}
        }
        assert_eq!(status_queue.take_batch().await.updates()[0].task_id, "t1");
    }
}
