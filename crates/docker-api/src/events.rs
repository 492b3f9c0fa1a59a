//! Event bus for cluster and local container events. Events are broadcast to subscribers, and
//! recent events are retained for replay.
//!
//! - [`event`]: the event type and its Docker JSON format.
//! - [`cluster`]: service, node, network, secret and config events (managers only).
//! - [`managed_volume`]: events of managed volumes (managers only).
//! - [`recorded`]: earlier cluster events, from the managers' history.
//! - [`container`]: container events from the engine.
//! - [`attachments`]: network connect and volume mount events.
//! - [`volume`]: volume events from the engine.

mod attachments;
mod cluster;
mod container;
mod event;
mod managed_volume;
pub mod recorded;
mod volume;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::SystemTime;

use futures::future;
use parking_lot::Mutex;
use swarm_client::Client;
use swarm_engine::Engine;
use swarm_standalone::Containers;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

pub use attachments::network_event;
pub use event::{Event, Scope};

/// Number of events retained for replay. Matches Docker.
const HISTORY_SIZE: usize = 256;
/// Maximum number of events that a slow subscriber can lag behind before the oldest are dropped.
const CHANNEL_CAPACITY: usize = 1024;

/// Event bus. Clones share the same state.
#[derive(Debug, Clone)]
pub struct EventBus(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// Recent events, oldest first.
    history: Mutex<VecDeque<Arc<Event>>>,
    /// Time from which the history is complete, in nanoseconds since the Unix epoch.
    complete_since: AtomicI64,
    /// Time at which the watch of cluster objects last missed changes, in the same unit.
    resynced_at: AtomicI64,
    sender: broadcast::Sender<Arc<Event>>,
}

impl EventBus {
    /// Creates the bus and collects cluster and engine events until `shutdown` is canceled.
    pub fn spawn(
        client: Client,
        engine: Engine,
        containers: Containers,
        shutdown: CancellationToken,
    ) -> Self {
        let events = Self::new();

        let cluster_events = events.clone();
        let stop = shutdown.clone();
        tokio::spawn(async move {
            stop.run_until_cancelled(cluster::forward_events(&client, &cluster_events)).await;
        });

        let engine_events = events.clone();
        tokio::spawn(async move {
            let containers_task = container::forward_events(&engine, &containers, &engine_events);
            let volumes_task = volume::forward_events(&engine, &engine_events);
            shutdown.run_until_cancelled(future::join(containers_task, volumes_task)).await;
        });

        events
    }

    fn new() -> Self {
        let sender = broadcast::Sender::new(CHANNEL_CAPACITY);
        let complete_since = swarm_api::time::unix_nanos(SystemTime::now()).into();
        let resynced_at = AtomicI64::new(0);
        Self(Arc::new(Inner { history: Mutex::default(), complete_since, resynced_at, sender }))
    }

    /// Returns the retained events and a receiver for all subsequent events.
    pub fn subscribe(&self) -> (Vec<Arc<Event>>, broadcast::Receiver<Arc<Event>>) {
        // Events are emitted under the same lock, so none are missed or duplicated.
        let history = self.0.history.lock();
        (history.iter().cloned().collect(), self.0.sender.subscribe())
    }

    /// Returns the time before which events are missing from the history, because they were dropped
    /// or preceded the start of the daemon, in nanoseconds since the Unix epoch.
    pub fn complete_since(&self) -> i64 {
        self.0.complete_since.load(Ordering::Relaxed)
    }

    /// Like [`Self::complete_since`], for the events of cluster objects. A manager also misses the
    /// changes that it receives as a Raft snapshot, for example when it is promoted.
    pub fn cluster_complete_since(&self) -> i64 {
        self.complete_since().max(self.0.resynced_at.load(Ordering::Relaxed))
    }

    /// Returns the number of active subscribers.
    pub fn subscriber_count(&self) -> usize {
        self.0.sender.receiver_count()
    }

    /// Records an event and broadcasts it to all subscribers.
    pub fn emit(&self, event: Event) {
        let event = Arc::new(event);
        let mut history = self.0.history.lock();
        if history.len() == HISTORY_SIZE
            && let Some(dropped) = history.pop_front()
        {
            self.0.complete_since.fetch_max(dropped.time_nano.saturating_add(1), Ordering::Relaxed);
        }
        history.push_back(event.clone());

        // Fails only if there are no subscribers.
        let _ = self.0.sender.send(event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replays_history_then_streams_new_events() {
        let events = EventBus::new();
        let event = |n: usize| Event::new("service", "create", &n.to_string(), Scope::Swarm, 0);
        (0..=HISTORY_SIZE).for_each(|n| events.emit(event(n)));
        let (history, mut receiver) = events.subscribe();
        assert_eq!((history.len(), history[0].id.as_str()), (HISTORY_SIZE, "1"));
        events.emit(event(999));
        assert_eq!(receiver.recv().await.unwrap().id, "999");
        assert_eq!(events.subscriber_count(), 1);
    }
}
