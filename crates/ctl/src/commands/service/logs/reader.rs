//! Streams task logs from the managers and prints them line by line. Follow mode resumes after a
//! leader change.

use std::future::pending;
use std::io::{stderr, stdout};
use std::time::{Duration, Instant};

use anyhow::Result;
use swarm_api::text::sanitize::escape_single_line;
use swarm_api::time::{from_nanos, to_nanos};
use swarm_client::is_transient;
use swarm_rpc::{
    LogContext, LogMessage, LogOptions, LogSelector, LogStream, SubscribeLogsMessage,
    SubscribeLogsRequest,
};
use swarm_text::search::Search;
use tokio::sync::mpsc;
use tokio::time::{sleep, sleep_until};
use tonic::{Status, Streaming};

use super::ReadFlags;
use super::buffer::LineBuffer;
use super::prefix::NameCache;
use super::writer::LineWriter;
use crate::client::Client;
use crate::output;
use swarm_docker_types::time::rfc3339;

/// Maximum number of reconnects in follow mode, e.g. after a leader change or daemon restart.
const MAX_RECONNECTS: u32 = 1000;
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// SGR color codes for prefixes: the standard colors that are legible on both dark and light
/// backgrounds, followed by their bright variants.
const COLORS: [u8; 10] = [36, 33, 32, 35, 34, 96, 93, 92, 95, 94];

/// Selects the logs to read.
#[derive(Default)]
pub struct LogSource {
    pub selector: LogSelector,
    /// IDs of services to add to the selection while following.
    pub new_services: Option<mpsc::Receiver<String>>,
    /// Whether to color prefixes by service if the output supports it.
    pub colorize: bool,
}

/// Reason why a log stream stopped.
enum StreamEnd {
    /// All logs were read.
    Complete,
    Failed(Status),
    /// A service must be added to the selection.
    ServiceAdded(String),
}

/// Prints the logs. Read errors are reported on stderr.
pub async fn print_logs(
    client: &Client,
    flags: &ReadFlags,
    options: LogOptions,
    source: LogSource,
) -> Result<()> {
    let client = if flags.follow { client.with_leader_wait(None) } else { client.clone() };
    let search = Search::new(&options.search)?;
    let until_nanos = options.until.as_ref().map_or(i64::MAX, to_nanos);
    let names = NameCache::load(&client, &source.selector).await?;
    let request = SubscribeLogsRequest { selector: Some(source.selector), options: Some(options) };

    let reader = LogReader {
        client,
        flags,
        request,
        until_nanos,
        search,
        expired_before: None,
        new_services: source.new_services,
        lines: LineBuffer::default(),
        names,
        writer: LineWriter::default(),
        color_stdout: source.colorize && output::supports_color(&stdout()),
        color_stderr: source.colorize && output::supports_color(&stderr()),
    };
    reader.run().await
}

struct LogReader<'a> {
    client: Client,
    flags: &'a ReadFlags,
    request: SubscribeLogsRequest,
    /// The nodes apply this and `search`, unless they or the manager run version 0.1.
    until_nanos: i64,
    search: Option<Search>,
    /// Latest time before which a node has deleted lines, in nanoseconds.
    expired_before: Option<i64>,
    new_services: Option<mpsc::Receiver<String>>,
    lines: LineBuffer,
    names: NameCache,
    writer: LineWriter,
    color_stdout: bool,
    color_stderr: bool,
}

impl LogReader<'_> {
    async fn run(mut self) -> Result<()> {
        let mut reconnects = 0;
        loop {
            match self.subscribe_and_print().await? {
                StreamEnd::Complete => break,
                StreamEnd::ServiceAdded(service) => {
                    self.request.selector.get_or_insert_default().service_ids.push(service);
                }
                StreamEnd::Failed(status) => {
                    reconnects += 1;
                    let cannot_retry = !self.flags.follow || reconnects > MAX_RECONNECTS;
                    if cannot_retry || !is_transient(&status) {
                        return Err(self.client.status_to_error(status).await);
                    }
                    sleep(RECONNECT_DELAY).await;
                }
            }

            // Reloading the names also waits until the cluster has a leader again.
            let selector = self.request.selector.get_or_insert_default();
            self.names = NameCache::load(&self.client, selector).await?;

            // Continue after the lines that were received, instead of repeating the tail.
            if let Some(since) = self.lines.prepare_resume()
                && let Some(options) = &mut self.request.options
            {
                let requested = options.since.as_ref().map_or(i64::MIN, to_nanos);
                options.since = Some(from_nanos(since.max(requested)));
                options.tail = -1;
            }
        }

        self.lines.flush(Instant::now());
        while let Some(line) = self.lines.pop() {
            self.print_line(&line).await?;
        }
        self.writer.flush()?;
        if !self.flags.follow {
            self.report_expiry();
        }
        Ok(())
    }

    fn report_expiry(&self) {
        let Some(time) = self.expired_before else { return };
        let time = rfc3339(Some(&from_nanos(time)));
        output::warning(format_args!("some lines from before {time} have expired"));
    }

    /// Subscribes and prints lines until the stream stops.
    async fn subscribe_and_print(&mut self) -> Result<StreamEnd> {
        let mut stream = match self.client.logs().subscribe_logs(self.request.clone()).await {
            Ok(stream) => stream.into_inner(),
            Err(status) => return Ok(StreamEnd::Failed(status)),
        };

        loop {
            let deadline = if self.flags.follow { self.lines.next_deadline() } else { None };
            let message = tokio::select! {
                message = next_message(&mut stream, deadline) => {
                    match message {
                        Ok(Some(message)) => message,
                        Ok(None) => return Ok(StreamEnd::Complete),
                        Err(status) => return Ok(StreamEnd::Failed(status)),
                    }
                }
                Some(service) = next_service(&mut self.new_services) => {
                    return Ok(StreamEnd::ServiceAdded(service));
                }
            };

            let now = Instant::now();
            for part in message.messages {
                self.lines.push(part, now);
            }
            for read_error in message.read_errors {
                output::warning(format_args!("incomplete log: {read_error}"));
            }
            for error in message.archive_errors {
                output::warning(format_args!("logs of earlier tasks may be missing: {error}"));
            }

            let expired_before = message.expired_before.as_ref().map(to_nanos);
            if expired_before > self.expired_before {
                self.expired_before = expired_before;
                if self.flags.follow {
                    self.report_expiry();
                }
            }

            while let Some(line) = self.next_printable_line() {
                self.print_line(&line).await?;
            }
            self.writer.flush()?;
        }
    }

    /// Without `--follow`, lines are held back until the end, unless the buffer overflows.
    fn next_printable_line(&mut self) -> Option<LogMessage> {
        if self.flags.follow {
            self.lines.pop_ready(Instant::now())
        } else {
            self.lines.pop_overflow()
        }
    }

    async fn print_line(&mut self, message: &LogMessage) -> Result<()> {
        if message.timestamp.as_ref().is_some_and(|time| to_nanos(time) > self.until_nanos)
            || self.search.as_ref().is_some_and(|search| !search.is_match(&message.data))
        {
            return Ok(());
        }

        let no_context = LogContext::default();
        let context = message.context.as_ref().unwrap_or(&no_context);
        self.names.ensure_task(&self.client, context).await?;

        let is_stderr = message.stream() == LogStream::Stderr;
        let use_color = if is_stderr { self.color_stderr } else { self.color_stdout };
        let color = use_color.then(|| self.service_color(&context.service_id));

        let line = self.writer.start_line(is_stderr)?;
        if self.flags.timestamps {
            line.extend(rfc3339(message.timestamp.as_ref()).bytes());
            line.push(b' ');
        }

        if !self.flags.raw {
            // Only the prefix is escaped; task output is written verbatim.
            let prefix = self.names.escaped_prefix(context, self.flags);
            match color {
                Some(color) => line.extend(format!("\x1b[{color}m{prefix}\x1b[0m").bytes()),
                None => line.extend_from_slice(prefix.as_bytes()),
            }
        }

        if self.flags.details && !message.attributes.is_empty() {
            let pairs = message.attributes.iter().map(|(key, value)| format!("{key}={value}"));
            let details = pairs.collect::<Vec<_>>().join(",");
            line.extend(format!("{} ", escape_single_line(&details)).bytes());
        }

        line.extend(&message.data);
        line.push(b'\n');
        Ok(())
    }

    /// Returns the color for a service, based on its position in the selector.
    fn service_color(&self, service: &str) -> u8 {
        let mut services = self.request.selector.iter().flat_map(|selector| &selector.service_ids);
        let index = services.position(|id| id == service).unwrap_or_default();
        COLORS[index % COLORS.len()]
    }
}

/// Returns the next message, or an empty message if `due` expires first.
async fn next_message(
    stream: &mut Streaming<SubscribeLogsMessage>,
    due: Option<Instant>,
) -> Result<Option<SubscribeLogsMessage>, Status> {
    match due {
        None => stream.message().await,
        Some(due) => tokio::select! {
            message = stream.message() => message,
            () = sleep_until(due.into()) => Ok(Some(SubscribeLogsMessage::default())),
        },
    }
}

/// Returns the next service to add, or `None` if the channel is closed.
async fn next_service(new_services: &mut Option<mpsc::Receiver<String>>) -> Option<String> {
    match new_services {
        Some(new_services) => new_services.recv().await,
        None => pending().await,
    }
}
