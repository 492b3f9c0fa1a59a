//! Container log streaming. Each line is sent as a frame with an 8-byte header containing the
//! stream ID and length. Output from containers with a TTY is not framed.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/pkg/stdcopy/stdcopy.go>.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::future::pending;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use swarm_api::time::{from_nanos, to_nanos, unix_nanos};
use swarm_docker_types::time::rfc3339;
use swarm_rpc::{LogContext, LogMessage, LogOptions, LogSelector, LogStream, SubscribeLogsRequest};
use tokio::time::sleep;
use tonic::Streaming;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::query::Query;
use crate::version::Version;

/// Maximum total size of buffered partial lines in bytes. Beyond this limit, partial lines are sent
/// as is.
const MAX_PENDING_BYTES: usize = 4 << 20;
/// Maximum number of read errors that are kept for the end of the response. A node can send any
/// number of them while the log is followed.
const MAX_READ_ERRORS: usize = 100;

/// Characters that Go escapes in a URL query.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Stream ID for daemon errors. Clients stop reading after a frame on this stream.
const SYSTEM_ERROR_STREAM: u8 = 3;

/// Query parameters of a logs request.
#[derive(Debug, Clone, PartialEq)]
pub struct LogQuery {
    /// Whether to keep streaming new lines.
    pub follow: bool,
    pub stdout: bool,
    pub stderr: bool,
    /// Number of lines to return from the end of the log. Negative for all lines.
    pub tail: i64,
    /// Start time in Unix nanoseconds. Clients send 0 for no limit.
    pub since: Option<i64>,
    /// End time in Unix nanoseconds.
    pub until: Option<i64>,
    pub timestamps: bool,
    /// Whether to prefix each line with its attributes.
    pub details: bool,
}

impl LogQuery {
    /// Parses and validates the query parameters.
    pub fn parse(query: &Query) -> Result<Self> {
        let until = query.time("until")?.filter(|until| *until != 0);
        let is_past = until.is_some_and(|until| until <= unix_nanos(SystemTime::now()));

        let params = LogQuery {
            follow: query.flag("follow") && !is_past,
            stdout: query.flag("stdout"),
            stderr: query.flag("stderr"),
            // Docker treats any value that is not a number as `all`.
            tail: query.get("tail").parse().unwrap_or(-1),
            since: query.time("since")?.filter(|since| *since != 0),
            until,
            timestamps: query.flag("timestamps"),
            details: query.flag("details"),
        };

        if !params.stdout && !params.stderr {
            let message = "Bad parameters: you must choose at least one stream";
            return Err(Error::invalid(message));
        }
        Ok(params)
    }

    /// Returns a future that completes when the `until` time is reached while following.
    pub fn deadline(&self) -> impl Future<Output = ()> + Send + use<> {
        let remaining = match self.until {
            Some(until) if self.follow => {
                let nanos = until.saturating_sub(unix_nanos(SystemTime::now()));
                Some(Duration::from_nanos(u64::try_from(nanos).unwrap_or(0)))
            }
            _ => None,
        };

        async move {
            match remaining {
                Some(remaining) => sleep(remaining).await,
                None => pending().await,
            }
        }
    }

    fn to_log_options(&self) -> LogOptions {
        let mut streams = Vec::new();
        if self.stdout {
            streams.push(LogStream::Stdout.into());
        }
        if self.stderr {
            streams.push(LogStream::Stderr.into());
        }

        // Docker takes the tail first, and accepts a reversed range.
        let until = self.until.filter(|until| self.tail < 0 && self.since <= Some(*until));

        LogOptions {
            follow: self.follow,
            tail: self.tail,
            since: self.since.map(from_nanos),
            streams,
            include_replaced: true,
            details: self.details,
            until: until.map(from_nanos),
            ..LogOptions::default()
        }
    }
}

/// Formats attributes as the prefix of a line: `KEY=VALUE,KEY=VALUE `, with the escaping of a URL
/// query.
pub fn details_prefix(attributes: &BTreeMap<String, String>) -> String {
    let pairs = attributes.iter().map(|(key, value)| format!("{}={}", escape(key), escape(value)));
    pairs.collect::<Vec<_>>().join(",") + " "
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string().replace("%20", "+")
}

/// Encoding of a log response.
#[derive(Debug, Clone, Copy)]
pub struct LogFormat {
    is_framed: bool,
    content_type: &'static str,
}

impl LogFormat {
    /// Selects the format. Clients older than API 1.42 only recognize the raw stream content type.
    pub fn new(has_terminal: bool, version: Version) -> Self {
        let is_multiplexed = !has_terminal && version >= Version::new(1, 42);
        let content_type = if is_multiplexed {
            "application/vnd.docker.multiplexed-stream"
        } else {
            "application/vnd.docker.raw-stream"
        };
        Self { is_framed: !has_terminal, content_type }
    }

    /// Appends `parts` to `out` as a single frame on `stream`.
    pub fn write_frame(self, out: &mut Vec<u8>, stream: u8, parts: &[&[u8]]) {
        if self.is_framed {
            let length = parts.iter().map(|part| part.len()).sum::<usize>();
            let length = u32::try_from(length).unwrap_or(u32::MAX);
            out.extend([stream, 0, 0, 0]);
            out.extend(length.to_be_bytes());
        }

        for part in parts {
            out.extend_from_slice(part);
        }
    }

    /// Appends an error that occurred after the response headers were sent.
    pub fn write_error(self, out: &mut Vec<u8>, message: &str) {
        if self.is_framed {
            self.write_frame(
                out,
                SYSTEM_ERROR_STREAM,
                &[b"Error grabbing logs: ", message.as_bytes(), b"\n"],
            );
        }
    }

    /// Creates a response that streams `chunks`.
    pub fn response(self, chunks: impl Stream<Item = Bytes> + Send + 'static) -> Response {
        self.response_with_body(Body::from_stream(chunks.map(Ok::<_, Infallible>)))
    }

    /// Creates a response with the given body.
    pub fn response_with_body(self, body: Body) -> Response {
        ([(CONTENT_TYPE, self.content_type)], body).into_response()
    }

    /// Returns the `Content-Type` of the response.
    pub fn content_type(self) -> &'static str {
        self.content_type
    }
}

/// Streams the logs of the selected tasks from across the cluster.
pub async fn task_logs(
    api: &Api,
    selector: LogSelector,
    params: LogQuery,
    format: LogFormat,
) -> Result<Response> {
    let request =
        SubscribeLogsRequest { selector: Some(selector), options: Some(params.to_log_options()) };
    let messages = match api.client().logs().subscribe_logs(request).await {
        Ok(response) => response.into_inner(),
        Err(status) => return Err(api.convert_status(status).await),
    };

    let deadline = params.deadline();
    let assembler = LineAssembler::new(params, format);
    let chunks = stream::unfold(Some((messages, assembler)), |state| async move {
        let (messages, assembler) = state?;
        Some(next_chunk(messages, assembler).await)
    });
    Ok(format.response(chunks.take_until(deadline)))
}

type Messages = Streaming<swarm_rpc::SubscribeLogsMessage>;

/// Returns the next chunk and the remaining stream state, or `None` as the state after the last
/// chunk.
async fn next_chunk(
    mut messages: Messages,
    mut assembler: LineAssembler,
) -> (Bytes, Option<(Messages, LineAssembler)>) {
    let mut out = Vec::new();
    match messages.message().await {
        Ok(Some(message)) => {
            assembler.push_batch(message, &mut out);
            return (out.into(), Some((messages, assembler)));
        }
        Ok(None) => assembler.finish(&mut out),
        Err(status) => {
            assembler.finish(&mut out);
            assembler.format.write_error(&mut out, status.message());
        }
    }
    (out.into(), None)
}

/// Reassembles partial log messages, because clients treat each frame as a complete line.
#[derive(Debug)]
struct LineAssembler {
    params: LogQuery,
    format: LogFormat,
    /// Partial lines, keyed by task and stream.
    partial_lines: HashMap<(String, i32), LogMessage>,
    pending_bytes: usize,
    /// Log read errors. Sent last, because clients stop reading after an error.
    read_errors: Vec<String>,
    /// The previous line's details, which the next line usually shares.
    details: Option<Details>,
}

/// The origin and attributes of a line, and their text.
#[derive(Debug)]
struct Details {
    context: Option<LogContext>,
    attributes: BTreeMap<String, String>,
    prefix: String,
}

impl Details {
    fn of(line: &LogMessage) -> Self {
        let context = line.context.clone().unwrap_or_default();
        let mut all = line.attributes.clone();
        all.extend([
            ("com.docker.swarm.node.id".to_owned(), context.node_id),
            ("com.docker.swarm.service.id".to_owned(), context.service_id),
            ("com.docker.swarm.task.id".to_owned(), context.task_id),
        ]);
        let prefix = details_prefix(&all);
        Self { context: line.context.clone(), attributes: line.attributes.clone(), prefix }
    }
}

impl LineAssembler {
    fn new(params: LogQuery, format: LogFormat) -> Self {
        Self {
            params,
            format,
            partial_lines: HashMap::new(),
            pending_bytes: 0,
            read_errors: Vec::new(),
            details: None,
        }
    }

    fn push_batch(&mut self, batch: swarm_rpc::SubscribeLogsMessage, out: &mut Vec<u8>) {
        for part in batch.messages {
            self.push(part, out);
        }
        self.read_errors.extend(batch.read_errors);
        self.read_errors.truncate(MAX_READ_ERRORS);
    }

    /// Appends `part` to its task's current line, and writes the line to `out` once it is complete.
    fn push(&mut self, part: LogMessage, out: &mut Vec<u8>) {
        if !part.partial && self.partial_lines.is_empty() {
            return self.write_line(&part, out);
        }

        let task = part.context.as_ref().map_or("", |context| &context.task_id);
        let key = (task.to_owned(), part.stream);
        let is_partial = part.partial;

        let line = match self.partial_lines.remove(&key) {
            Some(mut line) => {
                self.pending_bytes -= line.payload_size();
                line.data.extend(&part.data);
                line
            }
            None => part,
        };

        if is_partial && self.pending_bytes + line.payload_size() <= MAX_PENDING_BYTES {
            self.pending_bytes += line.payload_size();
            self.partial_lines.insert(key, line);
        } else {
            self.write_line(&line, out);
        }
    }

    /// Writes the remaining partial lines and any read errors.
    fn finish(&mut self, out: &mut Vec<u8>) {
        for line in std::mem::take(&mut self.partial_lines).into_values() {
            self.write_line(&line, out);
        }
        if !self.read_errors.is_empty() {
            self.format
                .write_error(out, &format!("incomplete log: {}", self.read_errors.join("; ")));
        }
    }

    fn write_line(&mut self, line: &LogMessage, out: &mut Vec<u8>) {
        let time = line.timestamp.as_ref().map_or(0, to_nanos);
        if self.params.until.is_some_and(|until| time > until) {
            return;
        }

        let mut prefix = String::new();
        if self.params.timestamps {
            prefix.push_str(&rfc3339(line.timestamp.as_ref()));
            prefix.push(' ');
        }
        let mut details = "";
        if self.params.details {
            self.details
                .take_if(|last| last.context != line.context || last.attributes != line.attributes);
            details = &self.details.get_or_insert_with(|| Details::of(line)).prefix;
        }

        let stream = if line.stream() == LogStream::Stderr { 2 } else { 1 };
        self.format.write_frame(
            out,
            stream,
            &[prefix.as_bytes(), details.as_bytes(), &line.data, b"\n"],
        );
    }
}

#[cfg(test)]
mod tests {
    use swarm_rpc::LogContext;

    use super::*;

    fn params() -> LogQuery {
        let query = Query::from_pairs(&[
            ("stderr", "1"),
            ("details", "1"),
            ("since", "12.5"),
            ("tail", "3"),
        ]);
        LogQuery::parse(&query).unwrap()
    }

    fn part(task: &str, data: &str, partial: bool) -> LogMessage {
        let (task_id, node_id, service_id) = (task.to_owned(), "n".into(), "s".into());
        let context = Some(LogContext { task_id, node_id, service_id, ..Default::default() });
        let stream = LogStream::Stderr.into();
        LogMessage { context, stream, data: data.into(), partial, ..LogMessage::default() }
    }

    #[test]
    fn parses_log_query() {
        let options = params().to_log_options();
        assert_eq!((options.tail, options.streams), (3, vec![LogStream::Stderr.into()]));
        assert_eq!(options.since, Some(from_nanos(12_500_000_000)));
        for all in ["-1", "all", "random", ""] {
            let query = Query::from_pairs(&[("stdout", "1"), ("tail", all)]);
            assert_eq!(LogQuery::parse(&query).unwrap().tail, -1);
        }
        for invalid in [("since", "x"), ("until", "1.x")] {
            assert!(
                LogQuery::parse(&Query::from_pairs(&[("stdout", "1"), invalid])).is_err(),
                "{invalid:?}"
            );
        }
        assert!(LogQuery::parse(&Query::from_pairs(&[])).is_err());
    }

    #[test]
    fn joins_partial_lines_and_adds_details() {
        let mut lines = LineAssembler::new(params(), LogFormat::new(false, Version::new(1, 51)));
        let mut out = Vec::new();
        lines.push(part("a", "one ", true), &mut out);
        lines.push(part("b", "other", true), &mut out);
        assert!(out.is_empty());
        lines.push(part("a", "line", false), &mut out);
        let text = "com.docker.swarm.node.id=n,com.docker.swarm.service.id=s,\
                    com.docker.swarm.task.id=a one line\n";
        let length = u8::try_from(text.len()).unwrap();
        assert_eq!(out, [&[2, 0, 0, 0, 0, 0, 0, length], text.as_bytes()].concat());
        lines.read_errors.push("node x is down".into());
        out.clear();
        lines.finish(&mut out);
        let text = String::from_utf8_lossy(&out);
        assert!(text.contains("id=b other\n") && text.ends_with("node x is down\n"), "{text}");
    }

    #[test]
    fn until_filters_lines_and_stops_following() {
        let parse = |until: &str| {
            let query = [("stdout", "1"), ("stderr", "1"), ("follow", "1"), ("until", until)];
            LogQuery::parse(&Query::from_pairs(&query)).unwrap()
        };
        assert!(parse("9000000000").follow && !parse("12").follow && parse("0").follow);
        let mut lines = LineAssembler::new(parse("12"), LogFormat::new(true, Version::new(1, 51)));
        let mut out = Vec::new();
        for (seconds, data) in [(12, "early"), (13, "late")] {
            let timestamp = Some(from_nanos(seconds * 1_000_000_000));
            lines.push(LogMessage { timestamp, ..part("a", data, false) }, &mut out);
        }
        assert_eq!(out, b"early\n");
    }

    #[test]
    fn content_type_depends_on_tty_and_api_version() {
        let content_type =
            |terminal, minor| LogFormat::new(terminal, Version::new(1, minor)).content_type;
        assert!(content_type(false, 42).ends_with("multiplexed-stream"));
        assert!(
            content_type(false, 41).ends_with("raw-stream")
                && content_type(true, 51).ends_with("raw-stream")
        );
        let mut out = Vec::new();
        LogFormat::new(true, Version::new(1, 51)).write_frame(&mut out, 1, &[b"$ "]);
        assert_eq!(out, b"$ ");
    }

    #[test]
    fn node_cannot_grow_the_buffer_with_attributes_or_read_errors() {
        let mut lines = LineAssembler::new(params(), LogFormat::new(false, Version::new(1, 51)));
        let attributes = BTreeMap::from([("tag".to_owned(), "x".repeat(32_000))]);

        for task in 0..200 {
            let empty = part(&task.to_string(), "", true);
            let messages = vec![LogMessage { attributes: attributes.clone(), ..empty }];
            let batch = swarm_rpc::SubscribeLogsMessage {
                messages,
                read_errors: vec!["e".into()],
                ..Default::default()
            };
            lines.push_batch(batch, &mut Vec::new());
        }

        assert!(lines.partial_lines.len() * 32_000 <= MAX_PENDING_BYTES);
        assert_eq!(lines.read_errors.len(), MAX_READ_ERRORS);
    }
}
