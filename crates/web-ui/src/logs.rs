//! Streams task and container logs to the browser as server-sent events. Nearly simultaneous lines
//! are sorted by timestamp.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use serde::{Deserialize, Serialize};
use swarm_api::stack::strip_prefix;
use swarm_api::time::{from_nanos, to_nanos};
use swarm_client::Client;
use swarm_client::engine::{Engine, EngineError};
use swarm_rpc::{
    LogContext, LogMessage, LogOptions, LogSelector, SubscribeLogsMessage, SubscribeLogsRequest,
};
use swarm_text::search::Search;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use crate::cluster::{ClusterState, stack_name};
use crate::live::sse_event;

/// Number of existing lines to show initially per task.
const TAIL_LINES: i64 = 200;
/// Time window in which lines from different nodes are collected and sorted.
const REORDER_WINDOW: Duration = Duration::from_millis(150);
/// Maximum number of lines collected in one window.
const MAX_PENDING_LINES: usize = 2000;
/// Maximum line length in bytes. Longer lines are truncated with an ellipsis.
const MAX_LINE_BYTES: usize = 16 << 10;
/// Maximum length in bytes of the part of a line that is searched, as on the nodes.
const MAX_SEARCHED_BYTES: usize = 1 << 20;
/// Maximum size of the lines in one event, in bytes, so that a long log renders incrementally.
const MAX_EVENT_BYTES: usize = 256 << 10;

/// The lines that a page asks for. Times are nanoseconds since the Unix epoch. Without a time or a
/// text, the log starts with the last [`TAIL_LINES`] of each task.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct LogFilter {
    after: Option<i64>,
    /// If set, the stream ends after the existing lines instead of following the log.
    until: Option<i64>,
    text: SearchText,
}

/// Text that a line must contain. The nodes search the logs of tasks, unless they run version 0.1.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(try_from = "String")]
struct SearchText {
    text: String,
    search: Option<Search>,
}

impl TryFrom<String> for SearchText {
    type Error = swarm_text::search::InvalidSearch;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Ok(Self { search: Search::new(&text)?, text })
    }
}

impl LogFilter {
    /// Skips the lines that a reconnecting browser has received. An event ID is a line's time.
    pub fn resume(self, last_event_id: Option<&str>) -> Self {
        Self { after: last_event_id.and_then(|id| id.parse().ok()).or(self.after), ..self }
    }

    fn options(&self) -> LogOptions {
        let is_tail = self.after.is_none() && self.until.is_none() && self.text.search.is_none();
        LogOptions {
            follow: self.until.is_none(),
            include_replaced: true,
            include_deleted: true,
            tail: if is_tail { TAIL_LINES } else { -1 },
            since: self.after.map(|after| from_nanos(after.saturating_add(1))),
            until: self.until.map(from_nanos),
            search: self.text.text.clone(),
            ..LogOptions::default()
        }
    }

    fn matches(&self, timestamp: i64, line: &[u8]) -> bool {
        self.until.is_none_or(|until| timestamp <= until)
            && self.text.search.as_ref().is_none_or(|search| search.is_match(line))
    }
}

/// Returns the name that is shown next to the lines of a task.
type TaskNamer = Box<dyn Fn(&LogContext) -> String + Send>;

/// Returns the name of a task without its stack, such as `web.2`, or the name of its service if its
/// slot is unknown.
pub fn task_name(cluster: &ClusterState, context: &LogContext) -> String {
    let Some(service) = cluster.services.get(&context.service_id) else { return String::new() };
    let task = cluster.tasks.get(&context.task_id);
    let name = match task {
        Some(task) => cluster.task_name(task),
        None if context.slot > 0 => format!("{}.{}", service.spec_name(), context.slot),
        None => service.spec_name().to_owned(),
    };
    strip_prefix(&name, stack_name(service)).unwrap_or(&name).to_owned()
}

/// A log line in the format that the page's script expects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct LogLine {
    /// Nanoseconds since the Unix epoch. Sent as a string, because the value exceeds the precision
    /// of a JavaScript number.
    timestamp: String,
    /// Name of the task, or empty for a standalone container.
    task: String,
    text: String,
}

/// Reassembles partial messages into lines and sorts the lines by timestamp.
#[derive(Default)]
struct LineBuffer {
    filter: LogFilter,
    name_task: Option<TaskNamer>,
    /// Incomplete lines, keyed by task ID and stream.
    partial_lines: HashMap<(String, i32), Vec<u8>>,
    complete_lines: Vec<(i64, LogLine)>,
}

impl LineBuffer {
    fn push(&mut self, message: LogMessage) {
        let context = message.context.unwrap_or_default();
        let key = (context.task_id.clone(), message.stream);
        let mut data = self.partial_lines.remove(&key).unwrap_or_default();

        // One more byte shows that the line is too long.
        let is_search = self.filter.text.search.is_some();
        let limit = if is_search { MAX_SEARCHED_BYTES } else { MAX_LINE_BYTES + 1 };
        data.extend(message.data.iter().take(limit.saturating_sub(data.len())));

        if message.partial {
            self.partial_lines.insert(key, data);
            return;
        }

        let timestamp = message.timestamp.as_ref().map_or(0, to_nanos);
        if !self.filter.matches(timestamp, &data) {
            return;
        }

        let mut text =
            String::from_utf8_lossy(&data[..data.len().min(MAX_LINE_BYTES)]).into_owned();
        if data.len() > MAX_LINE_BYTES {
            text.push('…');
        }

        let task = self.name_task.as_ref().map(|name| name(&context)).unwrap_or_default();
        let line = LogLine { timestamp: timestamp.to_string(), task, text };
        self.complete_lines.push((timestamp, line));
    }

    /// Removes and returns all complete lines, oldest first.
    fn take_complete(&mut self) -> Vec<LogLine> {
        let mut ready = std::mem::take(&mut self.complete_lines);
        ready.sort_by_key(|(timestamp, _)| *timestamp);
        ready.into_iter().map(|(_, line)| line).collect()
    }
}

/// Payload of a `lines` event.
#[derive(Serialize)]
struct LogBatch<'a> {
    #[serde(skip_serializing_if = "<[LogLine]>::is_empty")]
    lines: &'a [LogLine],
    /// Errors that occurred while reading logs.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    read_errors: &'a [String],
}

type MessageStream = BoxStream<'static, Result<SubscribeLogsMessage, Status>>;

struct LogFollower {
    stream: MessageStream,
    lines: LineBuffer,
    read_errors: Vec<String>,
    /// Time before which lines have expired, until it is sent.
    expired_before: Option<i64>,
    is_closed: bool,
    /// Whether the log is complete and no more lines can follow.
    is_complete: bool,
}

/// Streams the lines of the selected tasks that match `filter` as events.
pub async fn follow(
    client: &Client,
    selector: LogSelector,
    filter: LogFilter,
    name_task: TaskNamer,
) -> Result<impl Stream<Item = Bytes> + Send + use<>, swarm_client::CallError> {
    let request =
        SubscribeLogsRequest { selector: Some(selector), options: Some(filter.options()) };
    let lines = LineBuffer { filter, name_task: Some(name_task), ..LineBuffer::default() };
    match client.logs().subscribe_logs(request).await {
        Ok(stream) => Ok(events(stream.into_inner().boxed(), lines)),
        Err(status) => Err(client.classify_error(status).await),
    }
}

/// Like [`follow`], for a standalone container.
pub async fn follow_container(
    engine: Engine,
    container: String,
    filter: LogFilter,
) -> Result<BoxStream<'static, Bytes>, EngineError> {
    let options = filter.options();
    let messages = engine.container_logs(&container, &options).await?;

    // A followed log is never complete, because the container can be started again. The page
    // reconnects.
    let end = options.follow.then(|| Err(std::io::ErrorKind::UnexpectedEof.into()));
    let messages = messages.chain(stream::iter(end)).map(to_message).boxed();
    Ok(events(messages, LineBuffer { filter, ..LineBuffer::default() }).boxed())
}

fn to_message(line: std::io::Result<LogMessage>) -> Result<SubscribeLogsMessage, Status> {
    Ok(SubscribeLogsMessage { messages: vec![line?], ..SubscribeLogsMessage::default() })
}

fn events(stream: MessageStream, lines: LineBuffer) -> impl Stream<Item = Bytes> + Send + use<> {
    let follower = LogFollower {
        stream,
        lines,
        read_errors: Vec::new(),
        expired_before: None,
        is_closed: false,
        is_complete: false,
    };
    stream::unfold(follower, |mut follower| async move {
        let events = follower.next().await?;
        Some((events, follower))
    })
}

impl LogFollower {
    /// Returns the next batch of encoded events, or `None` at the end of the stream.
    async fn next(&mut self) -> Option<Bytes> {
        if self.is_closed {
            return None;
        }

        // The reorder window starts with the first message.
        let first = self.stream.next().await.transpose();
        self.handle_message(first);
        let deadline = Instant::now() + REORDER_WINDOW;
        while !self.is_closed && self.lines.complete_lines.len() < MAX_PENDING_LINES {
            tokio::select! {
                message = self.stream.next() => self.handle_message(message.transpose()),
                () = sleep_until(deadline) => break,
            }
        }

        let read_errors = std::mem::take(&mut self.read_errors);
        let mut output = encode_events(&self.lines.take_complete(), &read_errors);
        if let Some(time) = self.expired_before.take() {
            output.extend(sse_event("expired", None, &time.to_string()));
        }
        if self.is_complete {
            output.extend(sse_event("end", None, &()));
        }
        Some(output.into())
    }

    fn handle_message(&mut self, message: Result<Option<SubscribeLogsMessage>, Status>) {
        match message {
            Ok(Some(message)) => {
                for part in message.messages {
                    self.lines.push(part);
                }
                self.read_errors.extend(message.read_errors);
                self.read_errors.extend(message.archive_errors);
                let expired_before = message.expired_before.as_ref().map(to_nanos);
                self.expired_before = self.expired_before.max(expired_before);
            }
            Ok(None) => {
                self.is_closed = true;
                self.is_complete = true;
            }
            // The page reconnects and resumes after its last line.
            Err(_) => self.is_closed = true,
        }
    }
}

fn encode_events(lines: &[LogLine], read_errors: &[String]) -> Vec<u8> {
    let mut output = Vec::new();
    let mut start = 0;
    let mut size = 0;

    for (index, line) in lines.iter().enumerate() {
        size += line.text.len();
        if size >= MAX_EVENT_BYTES || index + 1 == lines.len() {
            let batch = LogBatch { lines: &lines[start..=index], read_errors: &[] };
            output.extend(sse_event("lines", Some(&line.timestamp), &batch));
            start = index + 1;
            size = 0;
        }
    }

    if !read_errors.is_empty() {
        output.extend(sse_event("lines", None, &LogBatch { lines: &[], read_errors }));
    }
    output
}

#[cfg(test)]
mod tests {
    use swarm_rpc::LogStream;

    use super::*;

    fn message(task: &str, nanos: i64, data: &str, partial: bool) -> LogMessage {
        LogMessage {
            context: Some(LogContext { task_id: task.into(), ..LogContext::default() }),
            timestamp: Some(from_nanos(nanos)),
            stream: LogStream::Stdout.into(),
            data: data.into(),
            partial,
            ..LogMessage::default()
        }
    }

    #[test]
    fn lines_are_reassembled_and_sorted() {
        let mut lines = LineBuffer::default();
        lines.push(message("a", 3, "la", true));
        lines.push(message("b", 2, "second", false));
        lines.push(message("a", 3, "st", false));
        lines.push(message("b", 1, "first", false));
        let texts: Vec<String> = lines.take_complete().into_iter().map(|line| line.text).collect();
        assert_eq!(texts, ["first", "second", "last"]);
        assert!(lines.take_complete().is_empty());
    }

    #[test]
    fn filter_searches_whole_log_until_its_end_time() {
        let text = SearchText::try_from("ACCESS DENIED".to_owned()).unwrap();
        let filter = LogFilter { after: None, until: Some(2), text };
        assert_eq!(filter.options().search, "ACCESS DENIED");
        assert_eq!((filter.options().tail, filter.options().follow), (-1, false));

        let mut lines = LineBuffer { filter, ..LineBuffer::default() };
        lines.push(message("a", 1, "ready", false));
        lines.push(message("a", 2, "Access\x1b[0m den", true));
        lines.push(message("a", 2, "ied", false));
        lines.push(message("a", 3, "access denied again", false));
        let texts: Vec<String> = lines.take_complete().into_iter().map(|line| line.text).collect();
        assert_eq!(texts, ["Access\x1b[0m denied"]);
    }

    #[test]
    fn overlong_line_is_truncated() {
        let mut lines = LineBuffer::default();
        let chunk = "x".repeat(MAX_LINE_BYTES / 2 + 1);
        for _ in 0..5 {
            lines.push(message("a", 1, &chunk, true));
        }
        lines.push(message("a", 1, "end", false));
        let [line] = &lines.take_complete()[..] else { panic!("expected one line") };
        assert!(line.text.len() <= MAX_LINE_BYTES + 3 && line.text.ends_with("x…"));
    }

    #[test]
    fn event_id_is_last_line_timestamp() {
        let mut lines = LineBuffer::default();
        lines.push(message("a", 7, "<b>\n", false));
        let text = String::from_utf8(encode_events(&lines.take_complete(), &[])).unwrap();
        let data = r#"{"lines":[{"timestamp":"7","task":"","text":"<b>\n"}]}"#;
        assert_eq!(text, format!("event: lines\nid: 7\ndata: {data}\n\n"));
    }
}
