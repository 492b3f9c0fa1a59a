//! Publishes the access log of the node's HTTP proxy.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use swarm_api::Node;
use swarm_api::id::Id;
use swarm_api::time::{from_nanos, to_nanos};
use swarm_http_proxy::log_reader::{Line, LogReader, Selection};
use swarm_rpc::{LogContext, LogMessage, LogStream, PublishLogsMessage, SubscriptionMessage};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// Interval between checks for new records in follow mode.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Sends the selected records of the log in `dir`, or a read error.
pub(super) async fn send(
    dir: PathBuf,
    node_id: &Id<Node>,
    subscription: &SubscriptionMessage,
    sender: &mpsc::Sender<PublishLogsMessage>,
) {
    if let Err(error) = send_records(dir, node_id, subscription, sender).await {
        let message = PublishLogsMessage {
            subscription_id: subscription.id.clone(),
            read_errors: vec![format!("failed to read the access log: {error}")],
            ..PublishLogsMessage::default()
        };
        // The channel is closed if the manager has terminated the call.
        let _ = sender.send(message).await;
    }
}

async fn send_records(
    dir: PathBuf,
    node_id: &Id<Node>,
    subscription: &SubscriptionMessage,
    sender: &mpsc::Sender<PublishLogsMessage>,
) -> io::Result<()> {
    let options = subscription.options.clone().unwrap_or_default();
    let selection = Selection {
        services: subscription.service_names.clone(),
        since: options.since.as_ref().map(to_nanos),
        tail: u64::try_from(options.tail).ok(),
        follow: options.follow,
    };
    let mut reader = spawn_blocking(move || LogReader::open(dir, selection)).await??;

    while !sender.is_closed() {
        // The reader blocks, so it moves to a blocking thread and back for each read.
        let (result, returned_reader) = spawn_blocking(move || (reader.read(), reader)).await?;
        reader = returned_reader;

        // An empty batch means that none of the records read was selected. `None` means that the
        // reader has reached the end of the log.
        match result? {
            Some(lines) if lines.is_empty() => {}
            Some(lines) => {
                let message = PublishLogsMessage {
                    subscription_id: subscription.id.clone(),
                    messages: lines.into_iter().map(|line| to_message(line, node_id)).collect(),
                    ..PublishLogsMessage::default()
                };
                let _ = sender.send(message).await;
            }
            None if options.follow => sleep(POLL_INTERVAL).await,
            None => break,
        }
    }

    Ok(())
}

/// Converts a record. The proxy is not a task, so the node's ID takes the place of the task ID.
fn to_message(line: Line, node_id: &Id<Node>) -> LogMessage {
    let context =
        LogContext { task_id: node_id.into(), node_id: node_id.into(), ..LogContext::default() };
    LogMessage {
        context: Some(context),
        timestamp: Some(from_nanos(line.time)),
        stream: LogStream::Stdout.into(),
        data: line.data,
        ..LogMessage::default()
    }
}
