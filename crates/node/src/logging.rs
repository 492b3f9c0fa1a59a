//! The daemon's own log. Recent lines are kept in memory for support bundles, because standard error may not be readable.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

use crate::args::LogFormat;

/// Filter for libraries that log routine events as warnings, such as connection attempts to a down node, late netlink
/// responses and calls to a stopped Raft instance. Their callers log the relevant failures.
const LIBRARY_FILTER: &str = "openraft=error,openraft::raft=off,boringtun=off,netlink_proto=error";
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
/// Maximum size of the lines kept in memory, in bytes.
const HISTORY_SIZE: usize = 512 << 10;

/// The most recent complete lines of the log.
#[derive(Default)]
struct History(VecDeque<u8>);

impl History {
    /// Appends the text of an event, unless it exceeds the capacity.
    fn push(&mut self, event: &[u8]) {
        let Some(limit) = HISTORY_SIZE.checked_sub(event.len()) else { return };
        while self.0.len() > limit {
            let end = self.0.iter().position(|byte| *byte == b'\n');
            let length = end.map_or(self.0.len(), |index| index + 1);
            self.0.drain(..length);
        }
        self.0.extend(event);
    }
}

/// Writes each event to the history and to standard error.
struct Output(Arc<Mutex<History>>);

impl Write for Output {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.0.lock().push(event);
        io::stderr().write_all(event).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Handle to the daemon's log.
pub struct DaemonLog {
    filter: reload::Handle<EnvFilter, Registry>,
    history: Arc<Mutex<History>>,
}

impl DaemonLog {
    /// Starts logging to standard error. Must be called only once.
    pub fn start(filter: EnvFilter, format: LogFormat) -> Self {
        let (filter, handle) = reload::Layer::new(filter);
        let history = Arc::<Mutex<History>>::default();
        let shared = history.clone();
        let output = tracing_subscriber::fmt::layer().with_writer(move || Output(shared.clone()));
        // Ignore write errors, because reporting them on the same output would panic.
        let output = output.log_internal_errors(false).with_ansi(false);
        let output = match format {
            LogFormat::Text => output.boxed(),
            LogFormat::Json => output.json().boxed(),
        };
        tracing_subscriber::registry().with(filter).with(output).init();
        Self { filter: handle, history }
    }

    /// Returns the most recent lines.
    pub fn recent(&self) -> String {
        let bytes = Vec::from(self.history.lock().0.clone());
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Replaces the filter.
    pub fn set_filter(&self, filter: EnvFilter) -> Result<(), reload::Error> {
        self.filter.reload(filter)
    }
}

/// Returns the tracing directives for the value of `--log-level`. The level `debug` does not apply to libraries, which
/// would log every packet.
pub fn directives(level: &str) -> String {
    match level.to_ascii_lowercase().as_str() {
        "error" | "warn" | "info" => format!("{level},{LIBRARY_FILTER}"),
        "debug" => format!("info,{LIBRARY_FILTER},swarm=debug"),
        _ => level.to_owned(),
    }
}

/// Parses the values of `--log-level` and `--debug`.
pub fn parse_filter(level: &str, is_debug: bool) -> Result<EnvFilter, String> {
    let expected = "expected error, warn, info, debug, trace or a filter such as warn,swarm=debug";
    // The library reads a misspelled level as the name of a module, which would silence the log.
    let is_valid =
        |part: &str| part.contains('=') || LEVELS.iter().any(|l| l.eq_ignore_ascii_case(part));
    let suffix = if is_debug { ",swarm=debug" } else { "" };
    let filter = EnvFilter::try_new(directives(level) + suffix).ok();
    let filter = filter.filter(|_| level.split(',').all(is_valid));
    filter.ok_or_else(|| format!("{expected}, got {level:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_drops_oldest_lines() {
        let mut history = History::default();
        history.push(b"first\nsecond\n");
        history.push(&vec![b'x'; HISTORY_SIZE + 1]);
        history.push(&vec![b'x'; HISTORY_SIZE - 8]);
        assert!(Vec::from(history.0).starts_with(b"second\nx"));
    }

    #[test]
    fn accepts_only_levels_and_filters() {
        for level in ["info", "DEBUG", "trace", "warn,swarm_agent=debug"] {
            assert!(parse_filter(level, true).is_ok(), "{level}");
        }
        for level in ["", "verbose", "info,swarm", "swarmd=loud"] {
            assert!(parse_filter(level, false).is_err(), "{level}");
        }
    }
}
