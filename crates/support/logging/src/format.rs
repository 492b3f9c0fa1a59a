//! The output formats, and the lines that bypass `tracing` because no filter may hide them.

use tracing::Level;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

const TARGET: &str = "swarm_logging";

/// Format of the log.
#[derive(Debug, Clone, Copy)]
pub enum Format {
    Text,
    /// One object per line.
    Json,
}

impl Format {
    /// Formats a message like an event that occurs now.
    pub(crate) fn line(self, level: Level, message: &str) -> String {
        let mut timestamp = String::new();
        // Writing to a string cannot fail.
        let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
        let level = level.as_str();

        match self {
            Self::Text => format!("{timestamp} {level:>5} {TARGET}: {message}\n"),
            Self::Json => {
                let event = serde_json::json!({
                    "timestamp": timestamp,
                    "level": level,
                    "fields": { "message": message },
                    "target": TARGET,
                });
                format!("{event}\n")
            }
        }
    }
}
