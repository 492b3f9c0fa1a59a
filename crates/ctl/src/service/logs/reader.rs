//! Reads the logs of tasks from the managers, and shows them line by line. What is followed goes on over a change of leader.

use std::future::pending;
use std::io::{Write, stderr, stdout};
use std::time::{Duration, Instant};

use anyhow::Result;
use swarm_api::sanitize::escape_single_line;
use swarm_api::time::{from_nanos, to_nanos};
use swarm_api::{
    LogMessage, LogOptions, LogSelector, LogStream, SubscribeLogsMessage, SubscribeLogsRequest,
};
use swarm_client::is_transient;
use tokio::sync::mpsc;
use tokio::time::{sleep, sleep_until};
use tonic::{Status, Streaming};

use super::ReadFlags;
use super::buffer::LineBuffer;
use super::prefix::NameCache;
use crate::client::Client;
use crate::output;
use swarm_docker_types::time::rfc3339;

/// How often logs that are followed go on after the leader has changed or the daemon was restarted, and the pause before.
const MAX_RECONNECTS: u32 = 1000;
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// Colours of prefixes, as SGR codes: the six plain ones that can be read on black and white, then their bright ones.
const COLORS: [u8; 10] = [36, 33, 32, 35, 34, 96, 93, 92, 95, 94];

/// Whose logs are read.
#[derive(Default)]
pub struct LogSource {
    pub selector: LogSelector,
    /// Ids of services that are to be read too from the moment when they come.
    pub new_services: Option<mpsc::Receiver<String>>,
    /// Whether each service has a colour, where that can be seen.
    pub colorize: bool,
}

/// Why a stream of lines is over.
enum StreamEnd {
    /// There are no more.
    Complete,
    Failed(Status),
    /// One more service is to be read.
    ServiceAdded(String),
}

/// Shows the logs, and reports on stderr which could not be read.
pub async fn read(
    client: &Client,
    flags: &ReadFlags,
    options: LogOptions,
    source: LogSource,
) -> Result<()> {
    let client = if flags.follow { client.with_leader_wait(None) } else { client.clone() };
    let names = NameCache::load(&client, &source.selector).await?;
    let request = SubscribeLogsRequest { selector: Some(source.selector), options: Some(options) };
    let enabled = |is_terminal: bool| source.colorize && is_terminal;
    LogReader {
        client,
        flags,
        request,
        new_services: source.new_services,
        lines: LineBuffer::default(),
        names,
        use_color: [
            enabled(output::supports_color(&stdout())),
            enabled(output::supports_color(&stderr())),
        ],
    }
    .run()
    .await
}

struct LogReader<'a> {
    client: Client,
    flags: &'a ReadFlags,
    request: SubscribeLogsRequest,
    new_services: Option<mpsc::Receiver<String>>,
    lines: LineBuffer,
    names: NameCache,
    /// Whether prefixes are coloured, on standard output and on standard error.
    use_color: [bool; 2],
}

impl LogReader<'_> {
    async fn run(mut self) -> Result<()> {
        let mut reconnects = 0;
        loop {
            match self.read().await? {
                StreamEnd::Complete => break,
                StreamEnd::ServiceAdded(service) => {
                    self.request.selector.get_or_insert_default().service_ids.push(service);
                }
                StreamEnd::Failed(status) => {
                    reconnects += 1;
                    let exhausted = !self.flags.follow || reconnects > MAX_RECONNECTS;
                    if exhausted || !is_transient(&status) {
                        return Err(self.client.explain(status).await);
                    }
                    sleep(RECONNECT_DELAY).await;
                }
            }
            // This waits until there is a leader.
            let selector = self.request.selector.get_or_insert_default();
            self.names = NameCache::load(&self.client, selector).await?;
            if let (Some(since), Some(options)) =
                (self.lines.interrupt(), &mut self.request.options)
            {
                let requested = options.since.as_ref().map_or(i64::MIN, to_nanos);
                (options.tail, options.since) = (-1, Some(from_nanos(since.max(requested))));
            }
        }
        self.lines.flush(Instant::now());
        while let Some(line) = self.lines.pop() {
            self.print_line(&line).await?;
        }
        Ok(())
    }

    /// Shows what comes until the stream ends; how it ended.
    async fn read(&mut self) -> Result<StreamEnd> {
        let mut stream = match self.client.logs().subscribe_logs(self.request.clone()).await {
            Ok(stream) => stream.into_inner(),
            Err(status) => return Ok(StreamEnd::Failed(status)),
        };
        loop {
            let message = tokio::select! {
                message = next_message(&mut stream, self.lines.next_deadline().filter(|_| self.flags.follow)) => {
                    match message {
                        Ok(Some(message)) => message,
                        Ok(None) => return Ok(StreamEnd::Complete),
                        Err(status) => return Ok(StreamEnd::Failed(status)),
                    }
                }
                Some(service) = next_service(&mut self.new_services) => return Ok(StreamEnd::ServiceAdded(service)),
            };
            message.messages.into_iter().for_each(|part| self.lines.push(part, Instant::now()));
            for read_error in message.read_errors {
                output::diagnostic(format_args!("warning: incomplete log: {read_error}"));
            }
            while let Some(line) = if self.flags.follow {
                self.lines.pop_ready(Instant::now())
            } else {
                self.lines.pop_overflow()
            } {
                self.print_line(&line).await?;
            }
        }
    }

    async fn print_line(&mut self, message: &LogMessage) -> Result<()> {
        let context = message.context.clone().unwrap_or_default();
        self.names.ensure_task(&self.client, &context).await?;
        let is_stderr = message.stream() == LogStream::Stderr;
        let mut line = Vec::new();
        if self.flags.timestamps {
            line.extend(format!("{} ", rfc3339(message.timestamp.as_ref())).bytes());
        }
        if !self.flags.raw {
            // The task's own text stays exact; the prefix is escaped.
            let prefix = self.names.prefix(message, self.flags);
            let prefix = escape_single_line(&prefix);
            if self.use_color[usize::from(is_stderr)] {
                let color = self.color(&context.service_id);
                line.extend(format!("\x1b[{color}m{prefix}\x1b[0m").bytes());
            } else {
                line.extend(prefix.bytes());
            }
        }
        line.extend(&message.data);
        line.push(b'\n');
        if is_stderr {
            stderr().lock().write_all(&line)?
        } else {
            output::raw(&line)?
        }
        Ok(())
    }

    /// That of a service, by its place among all.
    fn color(&self, service: &str) -> u8 {
        let services = self.request.selector.as_ref().map_or(&[][..], |all| &all.service_ids);
        let index = services.iter().position(|id| id == service).unwrap_or_default();
        COLORS[index % COLORS.len()]
    }
}

/// The next message. An empty one if lines that wait are `due` before it comes.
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

/// The next service that is to be read too. `None` when there will be no more.
async fn next_service(new_services: &mut Option<mpsc::Receiver<String>>) -> Option<String> {
    match new_services {
        Some(new_services) => new_services.recv().await,
        None => pending().await,
    }
}
