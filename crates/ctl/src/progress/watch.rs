//! Schedules progress refreshes: after every change to the services or their tasks, and periodically.

use std::time::Duration;

use swarm_api::{Kind, WatchMessage, WatchRequest, WatchSelector};
use tokio::time::{sleep, timeout};
use tonic::Streaming;

use crate::client::Client;

/// Changes within this window are coalesced into one refresh.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(30);
/// Refresh interval while a countdown is displayed.
const COUNTDOWN_INTERVAL: Duration = Duration::from_millis(200);
/// Refresh interval while the watch stream is open, in case an event is missed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(2);
/// Refresh interval without a watch stream, e.g. during a leader election.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for opening the stream, so that an unresponsive manager does not delay polling.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Watches a set of services and their tasks for changes.
pub struct ChangeWatcher {
    client: Client,
    request: WatchRequest,
    stream: Option<Streaming<WatchMessage>>,
}

impl ChangeWatcher {
    /// Creates a watcher for the given service IDs.
    pub fn new(client: Client, services: Vec<String>) -> Self {
        let mut selectors = Vec::new();
        for id in services {
            let service =
                WatchSelector { kind: Kind::Service.into(), id: id.clone(), ..Default::default() };
            let tasks =
                WatchSelector { kind: Kind::Task.into(), service_id: id, ..Default::default() };
            selectors.extend([service, tasks]);
        }
        ChangeWatcher {
            client,
            request: WatchRequest { selectors, ..WatchRequest::default() },
            stream: None,
        }
    }

    /// Opens the watch stream if necessary. On failure, [`ChangeWatcher::wait_for_refresh`] falls back to polling.
    pub async fn subscribe(&mut self) {
        if self.stream.is_some() {
            return;
        }
        let mut watch = self.client.watch();
        if let Ok(Ok(response)) =
            timeout(SUBSCRIBE_TIMEOUT, watch.watch(self.request.clone())).await
        {
            self.stream = Some(response.into_inner());
        }
    }

    /// Waits until the next refresh is due.
    pub async fn wait_for_refresh(&mut self, counting_down: bool) {
        let Some(stream) = &mut self.stream else {
            sleep(if counting_down { COUNTDOWN_INTERVAL } else { POLL_INTERVAL }).await;
            return;
        };
        let max_wait = if counting_down { COUNTDOWN_INTERVAL } else { RESYNC_INTERVAL };
        match timeout(max_wait, stream.message()).await {
            Ok(Ok(Some(_))) => {}
            Err(_) => return,
            // The stream was closed. Poll once before resubscribing.
            Ok(_) => {
                self.stream = None;
                sleep(POLL_INTERVAL).await;
                return;
            }
        }
        sleep(DEBOUNCE_DELAY).await;
        while let Ok(Ok(Some(_))) = timeout(Duration::ZERO, stream.message()).await {}
    }
}
