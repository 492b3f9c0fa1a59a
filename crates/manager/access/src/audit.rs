//! The audit log. Events are queued in memory and written to the store in batches, so no call waits
//! for them. If a leader crashes, its most recent events may be lost.
//!
//! Events that workers report are untrusted, so separate limits apply to them in both the queue and
//! the stored log.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::text::sanitize;
use swarm_api::{AuditBatch, AuditEvent, id};
use swarm_raft_store::{Store, StoreError, Transaction};
use swarm_rpc::audit::{OUTCOME_DONE, OUTCOME_UNKNOWN};
use tokio::sync::Notify;

use eviction::Eviction;
use swarm_controller::clock::Clock;

mod call;
mod eviction;

pub use call::CallerName;
pub use call::PendingEvent;

/// Queue capacity. Further events are dropped and counted.
const QUEUE_CAPACITY: usize = 4096;
/// Queue length at which events for failed calls are dropped. Failed calls are cheap to generate
/// and must not displace successful ones.
const FAILURE_QUEUE_LIMIT: usize = QUEUE_CAPACITY / 2;
/// Queue length at which worker reports are rejected and must be retried.
const WORKER_REPORT_QUEUE_LIMIT: usize = QUEUE_CAPACITY / 4;
/// Maximum number of events in one batch, which keeps its transaction small.
pub const MAX_BATCH_SIZE: usize = 256;
/// Maximum length of each text field, in bytes.
const MAX_FIELD_LEN: usize = 400;
/// Maximum number of events that one commit rewrites, unless they are in a single batch. An event
/// has at most 2.5 KB, so a new batch still fits in the same commit.
const MAX_REWRITTEN_EVENTS: usize = 4 * MAX_BATCH_SIZE;

/// Request extension with the ID of the manager that forwarded the request.
#[derive(Debug, Clone)]
pub struct ForwardedBy(pub String);

/// Queues audit events. Clones share the same queue.
#[derive(Clone, Default)]
pub struct Recorder(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// ID of the local node.
    node_id: String,
    queue: Mutex<EventQueue>,
    notify: Notify,
}

#[derive(Default)]
struct EventQueue {
    events: VecDeque<AuditEvent>,
    dropped: u64,
}

impl Recorder {
    /// Creates a recorder for the node with this ID.
    pub fn new(node_id: String) -> Self {
        Self(Arc::new(Shared { node_id, ..Shared::default() }))
    }

    /// Queues all events of a worker's report, or none. Returns `false` if the worker must retry
    /// later.
    ///
    /// A worker has at most one batch in the queue, so it can neither fill the queue nor keep the
    /// store busy.
    pub fn accept_report(&self, worker_id: &str, mut events: Vec<AuditEvent>) -> bool {
        for event in &mut events {
            sanitize(event);
        }

        let mut queue = self.0.queue.lock();
        let queued_by_worker =
            queue.events.iter().filter(|event| event.reported_by == worker_id).count();
        let exceeds_batch =
            queued_by_worker > 0 && queued_by_worker + events.len() > MAX_BATCH_SIZE;
        if exceeds_batch || queue.events.len() >= WORKER_REPORT_QUEUE_LIMIT {
            return false;
        }

        for event in events {
            queue.events.push_back(AuditEvent { reported_by: worker_id.to_owned(), ..event });
        }
        drop(queue);
        self.0.notify.notify_one();
        true
    }

    /// Queues a completed event.
    pub fn record(&self, mut event: AuditEvent) {
        sanitize(&mut event);
        let mut queue = self.0.queue.lock();

        // Merge repeated events, so that one user cannot displace other users' events. With a
        // backlog, also merge nonadjacent repetitions.
        let lookback = if queue.events.len() < MAX_BATCH_SIZE { 1 } else { MAX_BATCH_SIZE };
        let limit = if is_failure(&event) { FAILURE_QUEUE_LIMIT } else { QUEUE_CAPACITY };
        let mut latest = queue.events.iter_mut().rev().take(lookback);
        if let Some(duplicate) = latest.find(|queued| dedup_key(queued) == dedup_key(&event)) {
            // A count of 0 stands for a single event.
            duplicate.count = duplicate.count.max(1).saturating_add(event.count.max(1));
        } else if queue.events.len() < limit {
            queue.events.push_back(event);
        } else {
            queue.dropped += 1;
        }

        drop(queue);
        self.0.notify.notify_one();
    }

    /// Adds `count` to the number of dropped events.
    pub fn record_dropped(&self, count: u64) {
        let mut queue = self.0.queue.lock();
        queue.dropped = queue.dropped.saturating_add(count);
    }

    /// Waits until at least one event is queued.
    pub async fn wait_for_events(&self) {
        while self.0.queue.lock().events.is_empty() {
            self.0.notify.notified().await;
        }
    }

    /// Returns whether a full batch is queued and can be written immediately.
    pub fn has_full_batch(&self) -> bool {
        self.0.queue.lock().events.len() >= MAX_BATCH_SIZE
    }

    /// Returns whether more events are queued than a single worker can submit.
    pub fn has_backlog(&self) -> bool {
        self.0.queue.lock().events.len() >= 2 * MAX_BATCH_SIZE
    }

    /// Removes up to one batch of events and returns it with the number of dropped events.
    pub fn take_batch(&self) -> (Vec<AuditEvent>, u64) {
        let mut queue = self.0.queue.lock();
        let count = queue.events.len().min(MAX_BATCH_SIZE);
        (queue.events.drain(..count).collect(), std::mem::take(&mut queue.dropped))
    }

    /// Puts events that could not be written back at the front of the queue.
    pub fn requeue(&self, events: Vec<AuditEvent>, dropped: u64) {
        let mut queue = self.0.queue.lock();
        queue.dropped += dropped;
        for event in events.into_iter().rev() {
            queue.events.push_front(event);
        }

        let surplus = queue.events.len().saturating_sub(QUEUE_CAPACITY);
        queue.events.truncate(QUEUE_CAPACITY);
        queue.dropped += surplus as u64;
    }
}

/// Limits the length of every text field and escapes its control characters.
fn sanitize(event: &mut AuditEvent) {
    let AuditEvent {
        timestamp: _,
        count: _,
        reported_by: _,
        user,
        source_addr,
        action,
        object,
        outcome,
        node,
    } = event;
    for field in [user, source_addr, action, object, outcome, node] {
        // Escaping multiplies the length, so it is limited before and after.
        sanitize::truncate_middle(field, MAX_FIELD_LEN);
        *field = sanitize::escape_single_line(field).into_owned();
        sanitize::truncate_middle(field, MAX_FIELD_LEN);
    }
}

fn is_failure(event: &AuditEvent) -> bool {
    match event.outcome.as_str() {
        OUTCOME_DONE => false,
        // Anyone can start to sign in and disconnect, so that is as cheap as a failure.
        OUTCOME_UNKNOWN => event.user == call::ANONYMOUS,
        _ => true,
    }
}

/// Returns the fields that identify duplicates: all except the timestamp and the count.
fn dedup_key(event: &AuditEvent) -> [&str; 7] {
    let AuditEvent {
        timestamp: _,
        count: _,
        user,
        source_addr,
        action,
        object,
        outcome,
        node,
        reported_by,
    } = event;
    [object, action, outcome, user, source_addr, node, reported_by].map(String::as_str)
}

/// Writes a batch of events and evicts expired and excess events.
pub async fn write_batch(
    store: &Store,
    clock: &Clock,
    events: &[AuditEvent],
    dropped: u64,
) -> Result<(), StoreError> {
    let view = store.view();
    let now = clock.now();
    // Compute the eviction outside the transaction, which blocks all other writers.
    let eviction = Eviction::plan(&view, clock.retention_time(), events);

    // The evicted events can be spread over all batches, and a worker can arrange that. Rewriting
    // them in one commit would exceed its size limit in every attempt, and so stop the log.
    let mut trimmed = eviction.trimmed.as_slice();
    while let Some((part, rest)) = split_commit(trimmed) {
        store.transact(now, |tx| rewrite_batches(tx, part)).await?;
        trimmed = rest;
    }

    // The ID encodes the time, so batches are stored in chronological order.
    let id = id::base36(u128::try_from(now.as_nanos()).unwrap_or(0), id::ID_LEN);
    let batch = AuditBatch { id, events: events.to_vec(), dropped, ..AuditBatch::default() };

    store
        .transact(now, |tx| {
            for id in &eviction.removed {
                if tx.view().get::<AuditBatch>(id).is_some() {
                    tx.remove::<AuditBatch>(id)?;
                }
            }
            rewrite_batches(tx, trimmed)?;
            tx.create(batch.clone())
        })
        .await
}

/// Splits off the batches that fit in one commit, or returns `None` if all of them do.
fn split_commit(batches: &[AuditBatch]) -> Option<(&[AuditBatch], &[AuditBatch])> {
    let mut events = 0;
    for (index, batch) in batches.iter().enumerate() {
        events += batch.events.len();
        if index > 0 && events > MAX_REWRITTEN_EVENTS {
            return Some(batches.split_at(index));
        }
    }
    None
}

/// Replaces the batches that still exist.
fn rewrite_batches(tx: &mut Transaction, batches: &[AuditBatch]) -> Result<(), StoreError> {
    for batch in batches {
        if tx.view().get::<AuditBatch>(batch.id()).is_some() {
            tx.update(batch.clone())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(user: &str, action: &str) -> AuditEvent {
        let outcome = OUTCOME_DONE.into();
        AuditEvent { user: user.into(), action: action.into(), outcome, ..AuditEvent::default() }
    }

    /// Returns an event for a request by `user` that was denied.
    fn denied_event(user: &str, object: usize) -> AuditEvent {
        let (object, outcome) = (object.to_string(), "403".into());
        AuditEvent { object, outcome, ..event(user, "post") }
    }

    #[test]
    fn merges_repeated_events() {
        let recorder = Recorder::default();
        recorder.record(event("ci", "create_service"));
        (0..5000).for_each(|_| recorder.record(event("eve", "remove_service")));
        let (events, dropped) = recorder.take_batch();
        let actual: Vec<_> =
            events.iter().map(|event| (event.user.as_str(), event.count)).collect();
        assert_eq!((actual, dropped), (vec![("ci", 0), ("eve", 5000)], 0));
    }

    #[test]
    fn counts_dropped_events_and_requeues_in_order() {
        let recorder = Recorder::default();
        (0..QUEUE_CAPACITY + 2).for_each(|n| recorder.record(event(&n.to_string(), "x")));
        let (first, dropped) = recorder.take_batch();
        assert_eq!((first.len(), dropped), (MAX_BATCH_SIZE, 2));
        recorder.requeue(first.clone(), dropped);
        assert_eq!(recorder.take_batch(), (first, 2));
    }

    #[test]
    fn denied_requests_do_not_hide_successful_ones() {
        let recorder = Recorder::default();
        (0..QUEUE_CAPACITY).for_each(|number| recorder.record(denied_event("eve", number)));
        recorder.record(event("eve", "exec"));
        // Alternating actions are merged too.
        (0..QUEUE_CAPACITY)
            .for_each(|round| recorder.record(event("eve", ["read", "write"][round % 2])));
        let mut events = Vec::new();
        while recorder.has_full_batch() {
            events.extend(recorder.take_batch().0);
        }
        events.extend(recorder.take_batch().0);
        assert_eq!(events.len(), FAILURE_QUEUE_LIMIT + 3);
        assert_eq!(events[FAILURE_QUEUE_LIMIT].action, "exec");
    }
}
