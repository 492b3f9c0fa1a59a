//! The lines that `restic --json` prints.

use std::fmt;

use serde::Deserialize;

use crate::backup::DATA_DIR;
use crate::backup::snapshot::StoredSnapshot;

/// Maximum number of characters of restic's text in an error.
const MAX_HEADLINE_CHARS: usize = 400;

pub enum Line {
    Message(Message),
    /// The result of `restic snapshots`.
    Snapshots(Vec<StoredSnapshot>),
    /// A warning, or output of a command that has no JSON format.
    Text(String),
}

impl Line {
    pub fn parse(bytes: &[u8]) -> Self {
        if let Ok(snapshots) = serde_json::from_slice(bytes) {
            return Self::Snapshots(snapshots);
        }
        match serde_json::from_slice(bytes) {
            Ok(message) => Self::Message(message),
            Err(_) => Self::Text(String::from_utf8_lossy(bytes).trim().to_owned()),
        }
    }
}

#[derive(Deserialize)]
#[serde(tag = "message_type", rename_all = "snake_case")]
pub enum Message {
    Status {
        #[serde(default, alias = "bytes_restored")]
        bytes_done: u64,
        #[serde(default)]
        total_bytes: u64,
    },
    /// A problem after which restic continues.
    Error(FileError),
    Summary {
        /// Set by `restic backup`.
        snapshot_id: Option<String>,
        #[serde(default)]
        data_added_packed: u64,
    },
    ExitError {
        message: String,
    },
}

/// A problem with a file of the volume or, for `restic check`, of the repository.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct FileError {
    /// Path of the volume's file. May be empty.
    pub item: String,
    error: Cause,
    /// `restic check` sets this field instead of `error`.
    message: String,
}

#[derive(Default, Deserialize)]
struct Cause {
    message: String,
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // File names may contain control characters, which the debug format escapes.
        if let Some(path) = self.item.strip_prefix(DATA_DIR).filter(|path| !path.is_empty()) {
            write!(f, "{path:?}: ")?;
        }
        let message = if self.message.is_empty() { &self.error.message } else { &self.message };
        f.write_str(&headline(message))
    }
}

/// Returns the first line of a message. A stack trace often follows it.
pub fn headline(message: &str) -> String {
    let line = message.trim().lines().next().unwrap_or_default();
    let line = line.strip_prefix("Fatal: ").unwrap_or(line);
    line.chars().filter(|c| !c.is_control()).take(MAX_HEADLINE_CHARS).collect()
}
