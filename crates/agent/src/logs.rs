//! Publishes container logs to the managers. Listens for log subscriptions and responds to each
//! with the log lines of the matching local tasks, or with the access log of the HTTP proxy.

mod access_log;

use std::collections::HashMap;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::{from_nanos, to_nanos};
use swarm_api::{Node, Task};
use swarm_engine::log::{LogOptions as ReadOptions, LogStream as EngineStream};
use swarm_engine::{ContainerState, Engine};
use swarm_rpc::log_broker_client::LogBrokerClient;
use swarm_rpc::{
    ListenSubscriptionsRequest, LogContext, LogMessage, LogOptions, LogStream, PublishLogsMessage,
    SubscriptionMessage,
};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::transport::Channel;

use crate::session_state::{SessionState, next_connection};
use crate::task_label::task_id_of;

/// Container label that holds the service ID.
const SERVICE_LABEL: &str = "com.docker.swarm.service.id";
/// Maximum number of lines per message. A line or partial line has at most 16 KiB of data and 32
/// KiB of attributes, so a message is within the 4 MiB gRPC limit.
const MAX_BATCH_LINES: usize = 60;
/// Number of messages buffered for a slow manager. A full queue blocks the log readers but not the
/// containers.
const QUEUE_SIZE: usize = 16;
/// Delay before reopening a subscription stream that closed during a session.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Polling interval while waiting for the container of a followed task.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for a followed task's container to be created, which may require an image pull. If no
/// container appears in time, the subscriber receives a read error.
const CONTAINER_TIMEOUT: Duration = Duration::from_secs(300);

/// The logs of one node.
#[derive(Clone)]
pub struct NodeLogs {
    pub engine: Engine,
    pub node_id: IdBuf<Node>,
    /// Directory of the HTTP proxy's access log.
    pub access_log_dir: PathBuf,
}

/// Publishes the node's logs over the current session until canceled.
pub async fn run(
    logs: NodeLogs,
    mut session: watch::Receiver<SessionState>,
    cancel: CancellationToken,
) {
    let mut connection = session.borrow().connection.clone();
    loop {
        let listening = async {
            match &connection {
                Some(connection) => listen(&logs, connection.channel.clone()).await,
                None => std::future::pending().await,
            }
        };
        let result = tokio::select! {
            () = cancel.cancelled() => return,
            next = next_connection(&mut session, connection.as_ref()) => {
                connection = next;
                continue;
            }
            result = listening => result,
        };

        if let Err(status) = result {
            tracing::debug!(reason = %status.message(), "log subscription stream closed");
        }
        if cancel.run_until_cancelled(sleep(RETRY_DELAY)).await.is_none() {
            return;
        }
    }
}

/// Receives log subscriptions and runs a publisher for each until the stream closes.
async fn listen(logs: &NodeLogs, channel: Channel) -> Result<(), Status> {
    let mut client = LogBrokerClient::new(channel);
    let request = ListenSubscriptionsRequest {};
    let mut stream = client.listen_subscriptions(request).await?.into_inner();

    let mut active_subscriptions: HashMap<String, CancellationToken> = HashMap::new();
    let tracker = TaskTracker::new();
    // The guard cancels all publishers when this function returns.
    let parent_token = CancellationToken::new();
    let _guard = parent_token.clone().drop_guard();

    while let Some(message) = stream.message().await? {
        // A message either closes a subscription or replaces the one with the same ID.
        if let Some(token) = active_subscriptions.remove(&message.id) {
            token.cancel();
        }
        if message.close {
            continue;
        }

        let token = parent_token.child_token();
        active_subscriptions.insert(message.id.clone(), token.clone());
        active_subscriptions.retain(|_, token| !token.is_cancelled());

        let logs = logs.clone();
        let client = client.clone();
        tracker.spawn(async move {
            let publishing = publish(logs, client, message);
            let result = token.run_until_cancelled(publishing).await;
            if let Some(Err(status)) = result {
                tracing::debug!(reason = %status.message(), "failed to publish logs");
            }
            // Marks the entry in `active_subscriptions` for removal.
            token.cancel();
        });
    }

    Ok(())
}

/// Serves a subscription by sending the log lines of all its tasks, followed by `done`.
async fn publish(
    logs: NodeLogs,
    mut client: LogBrokerClient<Channel>,
    subscription: SubscriptionMessage,
) -> Result<(), Status> {
    let (sender, receiver) = mpsc::channel(QUEUE_SIZE);
    let reading = async move {
        let options = subscription.options.clone().unwrap_or_default();
        if options.access_log {
            access_log::send(logs.access_log_dir, &logs.node_id, &subscription, &sender).await;
        } else {
            let publisher = TaskLogPublisher {
                engine: &logs.engine,
                node_id: &logs.node_id,
                subscription_id: &subscription.id,
                options: &options,
                sender: &sender,
            };
            let containers = logs.engine.list();
            let mut readers = Vec::new();
            for task_id in &subscription.task_ids {
                let task_id = Id::new(task_id);
                readers.push(publisher.send_logs(task_id, find_container(task_id, &containers)));
            }
            futures::future::join_all(readers).await;
        }

        let done = PublishLogsMessage {
            subscription_id: subscription.id.clone(),
            done: true,
            ..Default::default()
        };
        // The channel is closed if the manager has terminated the call.
        let _ = sender.send(done).await;
    };

    let call = client.publish_logs(ReceiverStream::new(receiver));
    let (response, ()) = tokio::join!(call, reading);
    response.map(drop)
}

fn find_container(task_id: &Id<Task>, containers: &[ContainerState]) -> Option<ContainerState> {
    containers.iter().find(|container| task_id_of(container) == Some(task_id)).cloned()
}

/// Sends the container logs of one subscription.
struct TaskLogPublisher<'a> {
    engine: &'a Engine,
    node_id: &'a Id<Node>,
    subscription_id: &'a str,
    options: &'a LogOptions,
    sender: &'a mpsc::Sender<PublishLogsMessage>,
}

impl TaskLogPublisher<'_> {
    /// Sends the log lines of one task, or a read error if its logs are unavailable. `container` is
    /// the task's container, if it existed when the subscription began.
    async fn send_logs(&self, task_id: &Id<Task>, mut container: Option<ContainerState>) {
        let node_id = self.node_id;

        if container.is_none() && self.options.follow {
            let created = timeout(CONTAINER_TIMEOUT, self.wait_for_container(task_id)).await;
            container = created.ok().flatten();
        }
        let Some(container) = container else {
            // A task whose container was removed has no logs, which is not an error in Docker.
            if self.options.follow {
                let read_error = format!("task {task_id} has no container on node {node_id}");
                self.send_error(read_error).await;
            }
            return;
        };

        let lines = match self.engine.logs(&container.id, read_options(self.options)) {
            Ok(lines) => lines,
            Err(error) => {
                let read_error = format!("task {task_id} on node {node_id}: {error}");
                self.send_error(read_error).await;
                return;
            }
        };

        let context = LogContext {
            service_id: container.labels().get(SERVICE_LABEL).cloned().unwrap_or_default(),
            task_id: task_id.into(),
            node_id: node_id.into(),
        };
        let attributes = if self.options.details {
            container.spec().log_config.attributes.clone()
        } else {
            Default::default()
        };

        let mut batches = pin!(lines.ready_chunks(MAX_BATCH_LINES));
        while let Some(batch) = batches.next().await {
            let mut messages = Vec::with_capacity(batch.len());
            let mut read_errors = Vec::new();
            for line in batch {
                match line {
                    Ok(line) => messages.push(LogMessage {
                        context: Some(context.clone()),
                        timestamp: Some(from_nanos(i64::try_from(line.time).unwrap_or(i64::MAX))),
                        stream: to_log_stream(line.stream).into(),
                        data: line.data.to_vec(),
                        partial: line.is_fragment(),
                        attributes: attributes.clone(),
                    }),
                    Err(error) => {
                        read_errors.push(format!("task {task_id} on node {node_id}: {error}"))
                    }
                }
            }

            if !self.send(messages, read_errors).await {
                return;
            }
        }
    }

    /// Waits for a starting task's container. Returns `None` if the subscriber disconnects.
    async fn wait_for_container(&self, task_id: &Id<Task>) -> Option<ContainerState> {
        loop {
            if let Some(container) = find_container(task_id, &self.engine.list()) {
                return Some(container);
            }
            tokio::select! {
                () = self.sender.closed() => return None,
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }

    async fn send_error(&self, read_error: String) {
        let messages = Vec::new();
        self.send(messages, vec![read_error]).await;
    }

    /// Queues a message. Returns `false` if the manager has terminated the call.
    async fn send(&self, messages: Vec<LogMessage>, read_errors: Vec<String>) -> bool {
        let message = PublishLogsMessage {
            subscription_id: self.subscription_id.to_owned(),
            messages,
            read_errors,
            done: false,
        };
        self.sender.send(message).await.is_ok()
    }
}

fn to_log_stream(stream: EngineStream) -> LogStream {
    match stream {
        EngineStream::Stdout => LogStream::Stdout,
        EngineStream::Stderr | EngineStream::Engine => LogStream::Stderr,
    }
}

fn read_options(options: &LogOptions) -> ReadOptions {
    let includes =
        |stream: LogStream| options.streams.is_empty() || options.streams.contains(&stream.into());
    ReadOptions {
        follow: options.follow,
        // A negative `tail` selects all lines.
        tail: u64::try_from(options.tail).ok(),
        since: options.since.as_ref().and_then(|since| u64::try_from(to_nanos(since)).ok()),
        stdout: includes(LogStream::Stdout),
        stderr: includes(LogStream::Stderr),
    }
}
