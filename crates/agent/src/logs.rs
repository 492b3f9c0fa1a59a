//! Publishes container logs to the managers. Listens for log subscriptions and responds to each
//! with the log lines of the matching local tasks, or with the access log of the HTTP proxy.

mod access_log;
mod task_logs;

use std::path::PathBuf;
use std::time::Duration;

use swarm_api::Node;
use swarm_api::id::IdBuf;
use swarm_engine::Engine;
use swarm_rpc::log_broker_client::LogBrokerClient;
use swarm_rpc::{ListenSubscriptionsRequest, PublishLogsMessage, SubscriptionMessage};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::transport::Channel;

use crate::session_state::{SessionState, next_connection};

/// Number of messages buffered for a slow manager. A full queue blocks the log readers but not the
/// containers.
const QUEUE_SIZE: usize = 16;
/// Delay before reopening a subscription stream that closed during a session.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval between the empty messages that keep the manager waiting for a long search.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum number of these messages, so that the manager reports a node whose disk hangs.
const MAX_KEEPALIVES: u32 = 100;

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

    let mut publishers: Vec<(String, CancellationToken)> = Vec::new();
    let tracker = TaskTracker::new();
    // The guard cancels all publishers when this function returns.
    let parent_token = CancellationToken::new();
    let _guard = parent_token.clone().drop_guard();

    while let Some(message) = stream.message().await? {
        // A message either closes a subscription or adds tasks to it.
        if message.close {
            for (_, token) in publishers.iter().filter(|(id, _)| *id == message.id) {
                token.cancel();
            }
            continue;
        }

        let token = parent_token.child_token();
        publishers.retain(|(_, token)| !token.is_cancelled());
        publishers.push((message.id.clone(), token.clone()));

        let logs = logs.clone();
        let client = client.clone();
        tracker.spawn(async move {
            let publishing = publish(logs, client, message);
            let result = token.run_until_cancelled(publishing).await;
            if let Some(Err(status)) = result {
                tracing::debug!(reason = %status.message(), "failed to publish logs");
            }
            // Marks the entry in `publishers` for removal.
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
        let sending = async {
            if subscription.options.as_ref().is_some_and(|options| options.access_log) {
                let dir = logs.access_log_dir.clone();
                access_log::send(dir, &logs.node_id, &subscription, &sender).await;
            } else {
                task_logs::send(&logs, &subscription, &sender).await;
            }
        };
        let empty =
            PublishLogsMessage { subscription_id: subscription.id.clone(), ..Default::default() };
        tokio::select! {
            () = sending => {}
            () = keep_alive(&empty, &sender) => {}
        }

        // The channel is closed if the manager has terminated the call.
        let _ = sender.send(PublishLogsMessage { done: true, ..empty }).await;
    };

    let call = client.publish_logs(ReceiverStream::new(receiver));
    let (response, ()) = tokio::join!(call, reading);
    response.map(drop)
}

/// Repeats `empty` for a time. Returns when the manager terminates the call.
async fn keep_alive(empty: &PublishLogsMessage, sender: &mpsc::Sender<PublishLogsMessage>) {
    for _ in 0..MAX_KEEPALIVES {
        sleep(KEEPALIVE_INTERVAL).await;
        if sender.send(empty.clone()).await.is_err() {
            return;
        }
    }
    sender.closed().await;
}
