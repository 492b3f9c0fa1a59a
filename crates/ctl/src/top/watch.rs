//! Watches the cluster through any reachable manager and polls resource usage.

use std::time::Duration;

use anyhow::{Result, anyhow};
use swarm_api::{
    GetUsageRequest, Kind, ListNodesRequest, ListServicesRequest, ListTasksRequest, WatchMessage,
    WatchRequest, WatchSelector,
};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, Streaming};

use super::state::Update;
use crate::client::{Client, call};

/// Capacity of the update channel. A full channel applies backpressure to the watch stream.
const CHANNEL_CAPACITY: usize = 64;
/// Idle time after which the stream is reopened. A successful reopen confirms that the state is current.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time to wait for a manager before trying another.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay between reconnect attempts.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// Interval between usage requests. Nodes sample usage every few seconds.
const USAGE_INTERVAL: Duration = Duration::from_secs(2);

/// Background tasks that stream cluster updates. They are aborted on drop.
pub struct ClusterWatch {
    pub updates: mpsc::Receiver<Update>,
    client: watch::Receiver<Client>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl ClusterWatch {
    pub fn start(client: Client) -> Self {
        let (sender, updates) = mpsc::channel(CHANNEL_CAPACITY);
        let (client_tx, client) = watch::channel(client);
        let watcher = Watcher { client_tx, updates: sender.clone(), store_version: 0 };
        let tasks = [tokio::spawn(watcher.run()), tokio::spawn(poll_usage(client.clone(), sender))];
        Self { updates, client, _tasks: tasks.map(AbortOnDropHandle::new) }
    }

    /// Returns the most recently working client.
    pub fn client(&self) -> Client {
        self.client.borrow().clone()
    }
}

/// The update receiver was dropped.
struct ReceiverClosed;

/// Reason why a watch stream stopped.
enum StreamEnd {
    /// No message arrived within [`IDLE_TIMEOUT`].
    Idle,
    Failed(anyhow::Error),
}

struct Watcher {
    client_tx: watch::Sender<Client>,
    updates: mpsc::Sender<Update>,
    /// Last store version that was forwarded, or 0 if a snapshot is required.
    store_version: u64,
}

impl Watcher {
    async fn run(mut self) {
        let (mut reconnected, mut attempts) = (true, 0);
        loop {
            let client = self.client_tx.borrow().clone();
            match self.forward_changes(&client, reconnected).await {
                Err(ReceiverClosed) => return,
                Ok(StreamEnd::Idle) => reconnected = false,
                Ok(StreamEnd::Failed(error)) => {
                    reconnected = true;
                    if self.send(Update::Unreachable(format!("{error:#}"))).await.is_err() {
                        return;
                    }
                    sleep(RECONNECT_DELAY).await;
                    attempts += 1;
                    if let Ok(Ok(new_client)) =
                        timeout(REQUEST_TIMEOUT, client.reconnect(attempts)).await
                    {
                        self.client_tx.send_replace(new_client);
                    }
                }
            }
        }
    }

    /// Forwards changes until the stream is idle or fails. If `reconnected` is set, manager status is refreshed first.
    async fn forward_changes(
        &mut self,
        client: &Client,
        reconnected: bool,
    ) -> Result<StreamEnd, ReceiverClosed> {
        let mut stream = match self.open_stream(client, reconnected).await {
            Ok((stream, update)) => {
                self.send(update).await?;
                stream
            }
            Err(error) => return Ok(StreamEnd::Failed(error)),
        };
        loop {
            match timeout(IDLE_TIMEOUT, stream.message()).await {
                Err(_) => return Ok(StreamEnd::Idle),
                Ok(Ok(Some(message))) if message.resync => {
                    self.store_version = 0;
                    return Ok(StreamEnd::Idle);
                }
                Ok(Ok(Some(message))) => {
                    self.store_version = message.version;
                    self.send(Update::Changed(message.events)).await?;
                }
                Ok(Ok(None)) => return Ok(StreamEnd::Failed(anyhow!("manager closed the stream"))),
                Ok(Err(status)) => {
                    return Ok(StreamEnd::Failed(explain_status(client, status).await));
                }
            }
        }
    }

    /// Resumes the stream from the last version and fetches any state that the stream does not provide.
    async fn open_stream(
        &mut self,
        client: &Client,
        reconnected: bool,
    ) -> Result<(Streaming<WatchMessage>, Update)> {
        let kinds = [Kind::Node, Kind::Service, Kind::Task];
        let selector = |kind: Kind| WatchSelector { kind: kind.into(), ..WatchSelector::default() };
        let selectors = kinds.map(selector).to_vec();
        let request =
            WatchRequest { selectors, resume_from: self.store_version, include_previous: false };
        let connect = async {
            let mut stream = client.watch().watch(request).await?.into_inner();
            // The first message arrives immediately and contains the version at which the stream starts.
            let first = stream.message().await?.unwrap_or_default();
            Ok::<_, Status>((stream, first))
        };
        let (stream, first) = match timeout(REQUEST_TIMEOUT, connect).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(status)) => return Err(explain_status(client, status).await),
            Err(_) => return Err(anyhow!("no manager is responding")),
        };
        let update = if self.store_version == 0 || first.resync {
            read_snapshot(client).await?
        } else if reconnected {
            Update::Managers(call!(client, list_nodes, ListNodesRequest::default())?.nodes)
        } else {
            Update::Unchanged
        };
        self.store_version = first.version;
        Ok((stream, update))
    }

    async fn send(&self, update: Update) -> Result<(), ReceiverClosed> {
        self.updates.send(update).await.map_err(|_| ReceiverClosed)
    }
}

/// Converts `status` to a detailed error, falling back to its message if that times out.
async fn explain_status(client: &Client, status: Status) -> anyhow::Error {
    let text = status.message().to_owned();
    timeout(REQUEST_TIMEOUT, client.status_to_error(status)).await.unwrap_or_else(|_| anyhow!(text))
}

async fn read_snapshot(client: &Client) -> Result<Update> {
    let services = ListServicesRequest { omit_history: true, ..ListServicesRequest::default() };
    Ok(Update::Snapshot {
        nodes: call!(client, list_nodes, ListNodesRequest::default())?.nodes,
        services: call!(client, list_services, services)?.services,
        tasks: call!(client, list_tasks, ListTasksRequest::default())?.tasks,
    })
}

/// Polls resource usage. Polling continues after errors because another manager may support it.
async fn poll_usage(client: watch::Receiver<Client>, sender: mpsc::Sender<Update>) {
    loop {
        let mut usage = client.borrow().usage();
        let request = GetUsageRequest { window: None, include_tasks: true };
        let response = timeout(REQUEST_TIMEOUT, usage.get_usage(request)).await;
        let response = response.ok().and_then(Result::ok).map(tonic::Response::into_inner);
        if sender.send(Update::Usage(response)).await.is_err() {
            return;
        }
        sleep(USAGE_INTERVAL).await;
    }
}
