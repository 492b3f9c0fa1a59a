//! What happened lately and happens now, of the cluster and of this node's containers. Everything is told to whoever listens,
//! and the last events are kept for whoever asks what he missed.
//!
//! - [`event`]: one event, as Docker writes it.
//! - [`cluster`]: events of services, nodes, networks, secrets and configs, on managers.
//! - [`container`]: events of the engine's containers; [`used`]: of the networks and volumes that they use.
//! - [`volume`]: events of the engine's volumes.

mod attachments;
mod cluster;
mod container;
mod event;
mod volume;

use std::collections::VecDeque;
use std::sync::Arc;

use futures::future;
use parking_lot::Mutex;
use swarm_client::Client;
use swarm_engine::Engine;
use swarm_standalone::Containers;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

pub use attachments::network_event;
pub use event::{Event, Scope};

/// Events that are kept: as many as Docker keeps.
const HISTORY_SIZE: usize = 256;
/// Events that a slow client may be behind before it loses the oldest.
const CHANNEL_CAPACITY: usize = 1024;

/// Clones share it.
#[derive(Debug, Clone)]
pub struct Events(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The newest last.
    history: Mutex<VecDeque<Arc<Event>>>,
    sender: broadcast::Sender<Arc<Event>>,
}

impl Events {
    /// Gathers events of the cluster and of the engine until `stopping` is cancelled.
    pub fn spawn(
        client: Client,
        engine: Engine,
        containers: Containers,
        stopping: CancellationToken,
    ) -> Self {
        let events = Self::new();
        let (cluster_events, engine_events) = (events.clone(), events.clone());
        let stop = stopping.clone();
        tokio::spawn(async move {
            stop.run_until_cancelled(cluster::follow(&client, &cluster_events)).await;
        });
        tokio::spawn(async move {
            let containers_task = container::follow(&engine, &containers, &engine_events);
            let tasks = future::join(containers_task, volume::follow(&engine, &engine_events));
            stopping.run_until_cancelled(tasks).await;
        });
        events
    }

    fn new() -> Self {
        let sender = broadcast::Sender::new(CHANNEL_CAPACITY);
        Self(Arc::new(Inner { history: Mutex::default(), sender }))
    }

    /// The events that are kept, and all that follow them.
    pub fn subscribe(&self) -> (Vec<Arc<Event>>, broadcast::Receiver<Arc<Event>>) {
        // Events are told while this is locked, so that none is missed or told twice.
        let history = self.0.history.lock();
        (history.iter().cloned().collect(), self.0.sender.subscribe())
    }

    /// Clients that listen now.
    pub fn subscriber_count(&self) -> usize {
        self.0.sender.receiver_count()
    }

    /// Tells everybody who listens.
    pub fn emit(&self, event: Event) {
        let event = Arc::new(event);
        let mut history = self.0.history.lock();
        if history.len() == HISTORY_SIZE {
            history.pop_front();
        }
        history.push_back(event.clone());
        // Fails only while nobody listens.
        let _ = self.0.sender.send(event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replays_history_then_streams_new_events() {
        let events = Events::new();
        let event = |n: usize| Event::new("service", "create", &n.to_string(), Scope::Swarm, 0);
        (0..=HISTORY_SIZE).for_each(|n| events.emit(event(n)));
        let (history, mut receiver) = events.subscribe();
        assert_eq!((history.len(), history[0].id.as_str()), (HISTORY_SIZE, "1"));
        events.emit(event(999));
        assert_eq!(receiver.recv().await.unwrap().id, "999");
        assert_eq!(events.subscriber_count(), 1);
    }
}
