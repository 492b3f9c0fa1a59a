//! Tells when to read again: after every change of the services and their tasks, and at intervals.

use std::time::Duration;

use swarm_api::{Kind, WatchMessage, WatchRequest, WatchSelector};
use tokio::time::{sleep, timeout};
use tonic::Streaming;

use crate::client::Client;

/// Changes within this time are read together.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(30);
/// Interval while a countdown is shown.
const COUNTDOWN_INTERVAL: Duration = Duration::from_millis(200);
/// Interval with a stream of changes, in case it missed one.
const RESYNC_INTERVAL: Duration = Duration::from_secs(2);
/// Interval without a stream, as during a change of leader.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time to open the stream, so that a manager that does not answer does not delay polling.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The stream of changes of some services.
pub struct ChangeWatcher {
    client: Client,
    request: WatchRequest,
    stream: Option<Streaming<WatchMessage>>,
}

impl ChangeWatcher {
    /// The changes of the services with these ids.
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

    /// Opens the stream unless it is open. Without it, [`Changes::next`] polls.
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

    /// Returns when it is time to read again.
    pub async fn next(&mut self, counting_down: bool) {
        let Some(stream) = &mut self.stream else {
            sleep(if counting_down { COUNTDOWN_INTERVAL } else { POLL_INTERVAL }).await;
            return;
        };
        let max_wait = if counting_down { COUNTDOWN_INTERVAL } else { RESYNC_INTERVAL };
        match timeout(max_wait, stream.message()).await {
            Ok(Ok(Some(_))) => {}
            Err(_) => return,
            // The stream has ended: poll once, then open another.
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
