//! The settings of the daemon's own log, which `swarm_logging` writes.

use std::io;

use swarm_logging::{Format, Log};
use tracing_subscriber::EnvFilter;

use crate::args::LogFormat;

/// Filter for libraries that log routine events as warnings, such as connection attempts to a down
/// node, late netlink responses and calls to a stopped Raft instance. Their callers log the
/// relevant failures.
const LIBRARY_FILTER: &str = "openraft=error,openraft::raft=off,boringtun=off,netlink_proto=error";
/// Filter for libraries that log every frame or poll. h2 alone formats dozens of lines for each
/// heartbeat, many of them while it holds the lock of the connection.
const TRANSPORT_FILTER: &str = "h2=info,mio=info,netlink=info,tokio_util=info,tower=info";
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
/// Size in bytes of the lines kept for support bundles, because standard error may not be readable.
const HISTORY_SIZE: usize = 512 << 10;

/// Error returned for an invalid value of `--log-level`.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    #[error("filters on spans and fields are not supported, got {0:?}")]
    SpanFilter(String),
    #[error(
        "expected error, warn, info, debug, trace or a filter such as warn,swarm=debug, got {0:?}"
    )]
    Syntax(String),
}

/// Starts logging to standard error.
pub fn start(filter: EnvFilter, format: LogFormat) -> io::Result<Log> {
    let format = match format {
        LogFormat::Text => Format::Text,
        LogFormat::Json => Format::Json,
    };
    Log::start(filter, format, HISTORY_SIZE)
}

/// Returns the tracing directives for the value of `--log-level`. The level `debug` does not apply
/// to libraries, and `trace` does not apply to transport libraries. A filter is used unchanged.
pub fn directives(level: &str) -> String {
    match level.to_ascii_lowercase().as_str() {
        "error" | "warn" | "info" => format!("{level},{LIBRARY_FILTER}"),
        "debug" => format!("info,{LIBRARY_FILTER},swarm=debug"),
        "trace" => format!("trace,{TRANSPORT_FILTER}"),
        _ => level.to_owned(),
    }
}

/// Parses the values of `--log-level` and `--debug`.
pub fn parse_filter(level: &str, is_debug: bool) -> Result<EnvFilter, FilterError> {
    if level.contains('[') {
        return Err(FilterError::SpanFilter(level.to_owned()));
    }

    // The library reads a misspelled level as the name of a module, which would silence the log.
    let has_unknown_level = level.split(',').any(|part| !part.contains('=') && !is_level(part));

    let suffix = if is_debug { ",swarm=debug" } else { "" };
    match EnvFilter::try_new(directives(level) + suffix) {
        Ok(filter) if !has_unknown_level => Ok(filter),
        _ => Err(FilterError::Syntax(level.to_owned())),
    }
}

fn is_level(text: &str) -> bool {
    LEVELS.iter().any(|level| level.eq_ignore_ascii_case(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_levels_and_filters() {
        for level in ["info", "DEBUG", "trace", "warn,swarm_agent=debug"] {
            assert!(parse_filter(level, true).is_ok(), "{level}");
        }
        for level in ["", "verbose", "info,swarm", "swarmd=loud", "[main]=debug"] {
            assert!(parse_filter(level, false).is_err(), "{level}");
        }
    }
}
