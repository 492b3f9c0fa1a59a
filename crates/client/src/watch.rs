//! Resumable stream of store changes.

use std::time::Duration;

use swarm_api::Kind;
use swarm_rpc::{WatchMessage, WatchRequest, WatchSelector, replica_read};
use tokio::time::timeout;
use tonic::{Request, Status, Streaming};

use crate::Client;

/// Timeout for opening a stream, including the connection to the daemon.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// A watch that continues after its last message when it is reopened, on any manager.
#[derive(Debug)]
pub struct Watch {
    /// The request for the next stream. `resume_from` is the version of the last message.
    request: WatchRequest,
    stream: Option<Streaming<WatchMessage>>,
}

/// Returns a selector for all objects of a kind.
pub fn select_all(kind: Kind) -> WatchSelector {
    WatchSelector { kind: kind.into(), ..WatchSelector::default() }
}

impl Watch {
    /// Creates a watch. The first call to [`Self::next`] opens the stream.
    pub fn new(request: WatchRequest) -> Self {
        Self { request, stream: None }
    }

    /// Returns the next message, using `client` to open the stream if it is closed. The first
    /// message of each stream has no events. An error closes the stream.
    pub async fn next(&mut self, client: &Client) -> Result<WatchMessage, Status> {
        let time_limit = if self.stream.is_some() { Duration::MAX } else { OPEN_TIMEOUT };
        let result = match timeout(time_limit, self.receive(client)).await {
            Ok(result) => result,
            Err(_) => Err(Status::deadline_exceeded("request timed out")),
        };

        match &result {
            Ok(message) => self.request.resume_from = message.version,
            Err(_) => self.close(),
        }
        result
    }

    /// Replaces the selectors. The next call to [`Self::next`] opens a new stream, which continues
    /// after the last message.
    pub fn set_selectors(&mut self, selectors: Vec<WatchSelector>) {
        self.request.selectors = selectors;
        self.close();
    }

    /// Closes the stream, so that the next call to [`Self::next`] opens a new one.
    pub fn close(&mut self) {
        self.stream = None;
    }

    async fn receive(&mut self, client: &Client) -> Result<WatchMessage, Status> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            closed @ None => {
                let mut request = Request::new(self.request.clone());
                if client.allows_replica_reads {
                    replica_read::allow(&mut request);
                }
                closed.insert(client.watch().watch(request).await?.into_inner())
            }
        };

        stream.message().await?.ok_or_else(|| Status::unavailable("the manager closed the stream"))
    }
}
