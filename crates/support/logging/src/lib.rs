//! The log of `swarmd` and of its long-running helper processes.
//!
//! Logging never waits for standard error, which stalls with the journal, the pipe or the disk
//! behind it. Lines pass through a bounded queue to a writer thread. If the queue overflows, the
//! oldest lines are dropped, and a warning with their number takes their place. Records that must
//! be kept, such as audit events, therefore do not belong in this log.
//!
//! Once the log has started, a service must not write to standard error in any other way.
#![forbid(unsafe_code)]

mod buffer;
mod excerpt;
mod format;
mod queue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::io::{self, Write};
use std::panic::PanicHookInfo;
use std::process::ExitCode;
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::Level;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

pub use self::excerpt::excerpt;
use crate::buffer::{Line, LineBuffer};
pub use crate::format::Format;
use crate::queue::Queue;

/// Maximum size of the lines that wait for standard error, in bytes. Allocated only as needed.
const QUEUE_SIZE: usize = 8 << 20;
/// Size of the last lines that take precedence over the backlog on exit, in bytes.
const FINAL_LINES_SIZE: usize = 32 << 10;
/// Time that an exiting process waits for the backlog, and then again for its last lines.
const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a panicking thread waits for its message, in case the process is about to abort.
/// Short, because most panics only end one task, and the thread has others to run.
const PANIC_FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

/// Global, like standard error itself.
static QUEUE: LazyLock<Queue> = LazyLock::new(|| Queue::new(QUEUE_SIZE));

/// Handle to the log of this process.
pub struct Log {
    filter: reload::Handle<EnvFilter, Registry>,
    history: Arc<Mutex<LineBuffer>>,
}

impl Log {
    /// Sends `tracing` events and panics to standard error, and keeps the last `history_size` bytes
    /// of events for [`Self::recent`]. `main` must hold a [`FlushGuard`].
    ///
    /// Starts a thread, so a process that confines itself must do that first. Fails if the thread
    /// cannot be started, or if the process already has a log.
    pub fn start(filter: EnvFilter, format: Format, history_size: usize) -> io::Result<Self> {
        let history = Arc::new(Mutex::new(LineBuffer::new(history_size)));
        let writer = EventWriter { history: history.clone() };

        let output = tracing_subscriber::fmt::layer()
            .with_writer(move || writer.clone())
            .log_internal_errors(false)
            .with_ansi(false);
        let output = match format {
            Format::Text => output.boxed(),
            Format::Json => output.json().boxed(),
        };

        // Only libraries create spans. openraft has one for most of its functions, and each would
        // be allocated, formatted and repeated in every line on the thread that runs Raft.
        let without_spans = filter_fn(|metadata| !metadata.is_span());
        let (filter, handle) = reload::Layer::new(filter);
        tracing_subscriber::registry()
            .with(filter)
            .with(output)
            .with(without_spans)
            .try_init()
            .map_err(io::Error::other)?;

        thread::Builder::new()
            .name("log-writer".to_owned())
            .spawn(move || QUEUE.run_writer(io::stderr(), format))?;
        std::panic::set_hook(Box::new(move |panic| log_panic(panic, format)));

        Ok(Self { filter: handle, history })
    }

    /// Returns the most recent events, including those that standard error has not accepted.
    pub fn recent(&self) -> String {
        let lines = self.history.lock().to_vec();
        String::from_utf8_lossy(&lines.concat()).into_owned()
    }

    /// Replaces the filter.
    pub fn set_filter(&self, filter: EnvFilter) -> Result<(), reload::Error> {
        self.filter.reload(filter)
    }
}

/// Calls [`flush_before_exit`] when `main` returns or panics.
#[must_use]
pub struct FlushGuard;

impl Drop for FlushGuard {
    fn drop(&mut self) {
        flush_before_exit();
    }
}

/// Waits up to two seconds for the queued lines to be written.
pub fn flush_before_exit() {
    if QUEUE.flush(EXIT_FLUSH_TIMEOUT) {
        return;
    }

    // The output is too slow for the backlog, and the last lines explain why the process exits.
    QUEUE.keep_newest(FINAL_LINES_SIZE);
    QUEUE.flush(EXIT_FLUSH_TIMEOUT);
}

/// Runs the helper process `program` with a log, and logs the error with which it fails.
/// `directives` and `format`, which is `text` or `json`, are the arguments passed by the daemon.
pub fn run_helper<E: Display>(
    program: &str,
    directives: &str,
    format: &str,
    run: impl FnOnce() -> Result<(), E>,
) -> ExitCode {
    let _flush = FlushGuard;
    let format = if format == "json" { Format::Json } else { Format::Text };
    if let Err(error) = Log::start(EnvFilter::new(directives), format, 0) {
        eprintln!("{program}: failed to start logging: {error}");
        return ExitCode::FAILURE;
    }

    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "{program} exited with an error");
            ExitCode::FAILURE
        }
    }
}

/// Replaces the default panic hook, which would block on standard error.
fn log_panic(panic: &PanicHookInfo<'_>, format: Format) {
    let thread = thread::current();
    let mut message = format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));

    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        message += &format!("\n{backtrace}");
    }

    QUEUE.push(format.line(Level::ERROR, &message).as_bytes().into());
    QUEUE.flush(PANIC_FLUSH_TIMEOUT);
}

/// Receives each formatted event in a single write.
#[derive(Clone)]
struct EventWriter {
    history: Arc<Mutex<LineBuffer>>,
}

impl Write for EventWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = Line::from(event);
        self.history.lock().push(line.clone());
        QUEUE.push(line);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
