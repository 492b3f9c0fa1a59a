//! Follows the cluster by the managers' stream of changes, through whichever manager answers, and asks what is used.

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

/// News that wait to be shown. More, and the managers' stream waits.
const CHANNEL_CAPACITY: usize = 64;
/// After such a silence the stream is opened anew: that it opens shows that nothing has changed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// A manager that has not answered by then is given up for another one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two attempts to find a manager that answers.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// Between two questions for what is used, which nodes measure every few seconds.
const USAGE_INTERVAL: Duration = Duration::from_secs(2);

/// What comes from the managers. It ends when this is dropped.
pub struct ClusterWatch {
    pub updates: mpsc::Receiver<Update>,
    client: watch::Receiver<Client>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl ClusterWatch {
    pub fn start(client: Client) -> Self {
        let (sender, updates) = mpsc::channel(CHANNEL_CAPACITY);
        let (client_tx, client) = watch::channel(client);
        let watcher = Watcher { client_tx, updates: sender.clone(), version: 0 };
        let tasks = [tokio::spawn(watcher.run()), tokio::spawn(poll_usage(client.clone(), sender))];
        Self { updates, client, _tasks: tasks.map(AbortOnDropHandle::new) }
    }

    /// The connection that was found to work last.
    pub fn client(&self) -> Client {
        self.client.borrow().clone()
    }
}

/// Nobody listens to the news any more.
struct ReceiverClosed;

/// Why a stream of changes is over.
enum StreamEnd {
    /// It was silent.
    Idle,
    Failed(anyhow::Error),
}

struct Watcher {
    client_tx: watch::Sender<Client>,
    updates: mpsc::Sender<Update>,
    /// Version up to which everything was told. 0: nothing was.
    version: u64,
}

impl Watcher {
    async fn run(mut self) {
        let (mut reconnected, mut attempts) = (true, 0);
        loop {
            let client = self.client_tx.borrow().clone();
            match self.listen(&client, reconnected).await {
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

    /// Tells what changes until the stream is silent or broken. Who leads is read if it `is_new`.
    async fn listen(
        &mut self,
        client: &Client,
        reconnected: bool,
    ) -> Result<StreamEnd, ReceiverClosed> {
        let mut stream = match self.open(client, reconnected).await {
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
                    self.version = 0;
                    return Ok(StreamEnd::Idle);
                }
                Ok(Ok(Some(message))) => {
                    self.version = message.version;
                    self.send(Update::Changed(message.events)).await?;
                }
                Ok(Ok(None)) => return Ok(StreamEnd::Failed(anyhow!("the manager has ended"))),
                Ok(Err(status)) => {
                    return Ok(StreamEnd::Failed(explain_status(client, status).await));
                }
            }
        }
    }

    /// Opens the stream where the last one has ended, and reads what it does not tell.
    async fn open(
        &mut self,
        client: &Client,
        reconnected: bool,
    ) -> Result<(Streaming<WatchMessage>, Update)> {
        let kinds = [Kind::Node, Kind::Service, Kind::Task];
        let selector = |kind: Kind| WatchSelector { kind: kind.into(), ..WatchSelector::default() };
        let selectors = kinds.map(selector).to_vec();
        let request =
            WatchRequest { selectors, resume_from: self.version, include_previous: false };
        let opened = async {
            let mut stream = client.watch().watch(request).await?.into_inner();
            // It comes at once, and says from when on all changes are told.
            let first = stream.message().await?.unwrap_or_default();
            Ok::<_, Status>((stream, first))
        };
        let (stream, first) = match timeout(REQUEST_TIMEOUT, opened).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(status)) => return Err(explain_status(client, status).await),
            Err(_) => return Err(anyhow!("no manager answers")),
        };
        let update = if self.version == 0 || first.resync {
            read_snapshot(client).await?
        } else if reconnected {
            Update::Managers(call!(client, list_nodes, ListNodesRequest::default())?.nodes)
        } else {
            Update::Unchanged
        };
        self.version = first.version;
        Ok((stream, update))
    }

    async fn send(&self, update: Update) -> Result<(), ReceiverClosed> {
        self.updates.send(update).await.map_err(|_| ReceiverClosed)
    }
}

/// Why a manager has refused, unless finding that out takes long too.
async fn explain_status(client: &Client, status: Status) -> anyhow::Error {
    let text = status.message().to_owned();
    timeout(REQUEST_TIMEOUT, client.explain(status)).await.unwrap_or_else(|_| anyhow!(text))
}

async fn read_snapshot(client: &Client) -> Result<Update> {
    let services = ListServicesRequest { omit_history: true, ..ListServicesRequest::default() };
    Ok(Update::Snapshot {
        nodes: call!(client, list_nodes, ListNodesRequest::default())?.nodes,
        services: call!(client, list_services, services)?.services,
        tasks: call!(client, list_tasks, ListTasksRequest::default())?.tasks,
    })
}

/// Tells what is used, again and again. Managers that do not measure it are asked again too: others may.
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
