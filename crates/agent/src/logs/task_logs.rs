//! Publishes the selected lines of the node's tasks, including the tasks that the cluster has
//! deleted.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use swarm_api::time::{from_nanos, to_nanos, unix_nanos};
use swarm_engine::log::archive::TaskLog;
use swarm_engine::log::reader::Lines;
use swarm_engine::log::{self, LogLine, LogSearch, WriterSettings, order};
use swarm_engine::{Engine, Phase};
use swarm_rpc::{
    LogContext, LogMessage, LogOptions, LogStream, PublishLogsMessage, SubscriptionMessage,
};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::NodeLogs;

/// Maximum number of lines per message.
const MAX_BATCH_LINES: usize = 256;
/// Size in bytes at which a message is complete. A line or partial line adds at most 16 KiB of data
/// and 32 KiB of attributes.
const MAX_BATCH_SIZE: usize = 512 << 10;
/// Number of deleted tasks whose logs are searched at the same time.
const CONCURRENT_LOGS: usize = 4;
/// Time by which the modification time of a file can precede its last line.
const CLOCK_RESOLUTION: Duration = Duration::from_secs(1);
/// Polling interval while waiting for the container of a followed task.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for a followed task's container to be created, which may require an image pull. If no
/// container appears in time, the subscriber receives a read error.
const CONTAINER_TIMEOUT: Duration = Duration::from_secs(300);

/// Sends the selected lines, or read errors.
pub(super) async fn send(
    node: &NodeLogs,
    subscription: &SubscriptionMessage,
    sender: &mpsc::Sender<PublishLogsMessage>,
) {
    let options = subscription.options.clone().unwrap_or_default();
    let mut publisher = Publisher { node, subscription, options, search: None, sender };
    if let Err(error) = publisher.run().await {
        publisher.send_error(error.to_string()).await;
    }
}

/// The logs that a request selects.
#[derive(Default)]
struct Selection {
    /// The logs of the requested tasks, by task ID.
    listed: BTreeMap<String, TaskLog>,
    /// The other logs of the requested services, by service ID. Oldest first.
    deleted: BTreeMap<String, Vec<TaskLog>>,
    /// Time before which the archive has deleted logs of these services.
    expired_before: Option<i64>,
}

impl Selection {
    /// Performs blocking I/O.
    fn find(engine: &Engine, request: &SubscriptionMessage) -> Self {
        // A log is archived before its container is removed, so in this order none is missed.
        let mut containers = Vec::new();
        for container in engine.list() {
            let Some(log) = TaskLog::of(&container) else { continue };
            let is_deleted = matches!(container.phase, Phase::Exited(_))
                && request.service_ids.contains(&log.service_id);
            if is_deleted || request.task_ids.contains(&log.task_id) {
                containers.push(log);
            }
        }

        let archive = engine.log_archive();
        let mut logs = archive.list(|log| {
            (request.service_ids.contains(&log.service_id)
                || request.task_ids.contains(&log.task_id))
                && !containers.iter().any(|other| other.container_id == log.container_id)
        });
        logs.extend(containers);

        let expired = request.service_ids.iter().filter_map(|id| archive.expired_before(id));
        let mut selection =
            Self { expired_before: expired.max().map(unix_nanos), ..Self::default() };
        for log in logs {
            if request.task_ids.contains(&log.task_id) {
                selection.listed.insert(log.task_id.clone(), log);
            } else {
                selection.deleted.entry(log.service_id.clone()).or_default().push(log);
            }
        }
        selection
    }
}

struct Publisher<'a> {
    node: &'a NodeLogs,
    subscription: &'a SubscriptionMessage,
    options: LogOptions,
    search: Option<Arc<LogSearch>>,
    sender: &'a mpsc::Sender<PublishLogsMessage>,
}

impl Publisher<'_> {
    async fn run(&mut self) -> io::Result<()> {
        let engine = self.node.engine.clone();
        let request = self.subscription.clone();
        let text = self.options.search.clone();
        let prepare = move || (LogSearch::new(&text), Selection::find(&engine, &request));
        let (search, mut selection) = spawn_blocking(prepare).await?;
        self.search = search.map_err(io::Error::other)?.map(Arc::new);

        self.report_expiry(selection.expired_before).await;
        for logs in selection.deleted.into_values() {
            self.send_deleted(logs).await?;
        }

        let mut readers = Vec::new();
        for task_id in &self.subscription.task_ids {
            readers.push(self.send_listed(task_id, selection.listed.remove(task_id)));
        }
        join_all(readers).await.into_iter().collect()
    }

    /// Sends the log of a requested task. `log` is `None` if it had none when the request arrived.
    async fn send_listed(&self, task_id: &str, mut log: Option<TaskLog>) -> io::Result<()> {
        if log.is_none() && self.options.follow {
            log = timeout(CONTAINER_TIMEOUT, self.wait_for_container(task_id)).await.ok();
            if log.is_none() {
                let node_id = &self.node.node_id;
                self.send_error(format!("task {task_id} has no container on node {node_id}")).await;
            }
        }

        // A task whose container was removed may have no log, which is not an error in Docker.
        let Some(log) = log else { return Ok(()) };
        self.send_lines(&log, self.read(&log, read_options(&self.options))).await.map(drop)
    }

    /// Sends the logs of a service's deleted tasks. They share one tail, because a scheduled job
    /// leaves thousands of them.
    async fn send_deleted(&self, mut logs: Vec<TaskLog>) -> io::Result<()> {
        let options = log::LogOptions { follow: false, ..read_options(&self.options) };
        let since = self.options.since.as_ref().map_or(0, to_nanos);
        logs.retain(|log| log.ended_at.is_none_or(|at| unix_nanos(at + CLOCK_RESOLUTION) >= since));

        if let Some(mut remaining) = options.tail {
            while remaining > 0
                && let Some(log) = logs.pop()
            {
                let lines = self.read(&log, log::LogOptions { tail: Some(remaining), ..options });
                remaining = remaining.saturating_sub(self.send_lines(&log, lines).await?);
            }
            return Ok(());
        }

        // A reader starts at once, and works until its buffer is full.
        let mut readers = VecDeque::new();
        let mut unread = logs.iter();
        loop {
            for log in unread.by_ref().take(CONCURRENT_LOGS - readers.len()) {
                readers.push_back((log, self.read(log, options)));
            }
            let Some((log, lines)) = readers.pop_front() else { return Ok(()) };
            self.send_lines(log, lines).await?;
        }
    }

    fn read(&self, log: &TaskLog, options: log::LogOptions) -> Lines {
        self.node.engine.task_log(log, options, self.search.clone())
    }

    /// Returns the number of whole lines that were sent.
    async fn send_lines(&self, log: &TaskLog, lines: Lines) -> io::Result<u64> {
        let location = self.node.engine.log_location(log);
        let describe = move || {
            let dir = location.current();
            (WriterSettings::load(dir).attributes, order::rotated_before(dir))
        };
        let (mut attributes, rotated_before) = spawn_blocking(describe).await?;
        if !self.options.details {
            attributes.clear();
        }
        self.report_expiry(rotated_before.map(|time| i64::try_from(time).unwrap_or(0))).await;

        let context = LogContext {
            service_id: log.service_id.clone(),
            task_id: log.task_id.clone(),
            slot: log.slot,
            ..LogContext::default()
        };
        let mut count = 0;
        let mut batches = pin!(lines.ready_chunks(MAX_BATCH_LINES));
        while let Some(batch) = batches.next().await {
            let mut message = PublishLogsMessage::default();
            let mut size = 0;
            let mut batch = batch.into_iter();
            while let Some(line) = batch.next() {
                match line {
                    Ok(line) => {
                        count += u64::from(!line.is_fragment());
                        let line = to_message(&line, &context, &attributes);
                        size += line.payload_size();
                        message.messages.push(line);
                    }
                    Err(error) => {
                        message.read_errors.push(format!("task {}: {error}", log.task_id))
                    }
                }

                if size >= MAX_BATCH_SIZE || batch.as_slice().is_empty() {
                    size = 0;
                    if !self.send(std::mem::take(&mut message)).await {
                        return Err(io::ErrorKind::BrokenPipe.into());
                    }
                }
            }
        }
        Ok(count)
    }

    /// Tells the subscriber that lines before `time` are gone, if it has asked for them.
    async fn report_expiry(&self, time: Option<i64>) {
        let LogOptions { tail, since, until, search, .. } = &self.options;
        let wants_only_the_end =
            *tail == 0 || (*tail > 0 && since.is_none() && until.is_none() && search.is_empty());

        if let Some(time) = time
            && !wants_only_the_end
            && since.as_ref().is_none_or(|since| to_nanos(since) < time)
        {
            let expired_before = Some(from_nanos(time));
            self.send(PublishLogsMessage { expired_before, ..Default::default() }).await;
        }
    }

    async fn wait_for_container(&self, task_id: &str) -> TaskLog {
        loop {
            let containers = self.node.engine.list();
            let log = containers.iter().filter_map(TaskLog::of).find(|log| log.task_id == task_id);
            if let Some(log) = log {
                return log;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn send_error(&self, read_error: String) {
        self.send(PublishLogsMessage { read_errors: vec![read_error], ..Default::default() }).await;
    }

    /// Queues a message. Returns `false` if the manager has terminated the call.
    async fn send(&self, message: PublishLogsMessage) -> bool {
        let subscription_id = self.subscription.id.clone();
        self.sender.send(PublishLogsMessage { subscription_id, ..message }).await.is_ok()
    }
}

fn to_message(
    line: &LogLine,
    context: &LogContext,
    attributes: &BTreeMap<String, String>,
) -> LogMessage {
    let stream = match line.stream {
        log::LogStream::Stdout => LogStream::Stdout,
        log::LogStream::Stderr | log::LogStream::Engine => LogStream::Stderr,
    };

    LogMessage {
        context: Some(context.clone()),
        timestamp: Some(from_nanos(i64::try_from(line.time).unwrap_or(i64::MAX))),
        stream: stream.into(),
        data: line.data.to_vec(),
        partial: line.is_fragment(),
        attributes: attributes.clone(),
    }
}

fn read_options(options: &LogOptions) -> log::LogOptions {
    let includes =
        |stream: LogStream| options.streams.is_empty() || options.streams.contains(&stream.into());
    let nanos = |time: &prost_types::Timestamp| u64::try_from(to_nanos(time)).unwrap_or(0);

    log::LogOptions {
        follow: options.follow,
        // A negative `tail` selects all lines.
        tail: u64::try_from(options.tail).ok(),
        since: options.since.as_ref().map(nanos),
        until: options.until.as_ref().map(nanos),
        stdout: includes(LogStream::Stdout),
        stderr: includes(LogStream::Stderr),
    }
}
