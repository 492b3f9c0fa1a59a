//! Container log storage: a directory of segment files that contain JSON lines in Docker's format.
//!
//! Only the shim writes to the log ([`writer`]). A segment is named after the number of its first
//! record, so readers ([`Cursor`]) handle rotation without gaps and know how many records it has
//! deleted.

mod cursor;
mod json;
mod json_file;
pub mod order;
mod segment;
mod splitter;
pub mod writer;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use cursor::{Batch, Cursor, Position};
pub use json::{Decoder, MAX_RECORD_SIZE};
pub use json_file::WriterSettings;
pub use segment::Segment;
pub use splitter::LineSplitter;

/// Maximum payload size of a record in bytes. Longer lines are split into partial records.
pub const MAX_PAYLOAD_SIZE: usize = 16 << 10;
/// Maximum total size of a container's log attributes in bytes.
pub const MAX_ATTRIBUTES_SIZE: usize = 32 << 10;

/// Log driver of a container.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LogConfig {
    /// Name of the driver. If empty, the default is applied at creation.
    pub driver: String,
    pub options: BTreeMap<String, String>,
    /// The labels and environment variables that the options select, and the tag. Set by the
    /// engine.
    pub attributes: BTreeMap<String, String>,
}

/// Source stream of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStream {
    /// Engine notices about dropped output.
    Engine = 0,
    Stdout = 1,
    Stderr = 2,
}

/// Line of container output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// Timestamp in nanoseconds since the Unix epoch.
    pub time: u64,
    pub stream: LogStream,
    /// Line content without the trailing newline.
    pub data: Bytes,
    /// Whether the data is not followed by a newline: the line is split, or the output has ended.
    pub partial: bool,
}

/// The way in which the data of a record ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Newline,
    /// See [`LogLine::partial`].
    Partial,
}

impl LogLine {
    /// Returns whether the line continues in the next record of its stream.
    pub fn is_fragment(&self) -> bool {
        self.partial && self.data.len() == MAX_PAYLOAD_SIZE
    }
}

/// A stored record.
struct Record {
    /// Stored size in bytes.
    size: u64,
    /// The content, or `None` if the record is corrupt.
    line: Option<LogLine>,
}

/// Options for reading a log.
#[derive(Debug, Clone, Copy)]
pub struct LogOptions {
    /// Whether to wait for new lines until the container exits.
    pub follow: bool,
    /// Number of lines to read from the end of the log.
    pub tail: Option<u64>,
    /// Earliest timestamp to include, in nanoseconds since the Unix epoch.
    pub since: Option<u64>,
    /// Latest timestamp to include.
    pub until: Option<u64>,
    pub stdout: bool,
    pub stderr: bool,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { follow: false, tail: None, since: None, until: None, stdout: true, stderr: true }
    }
}

impl LogOptions {
    /// Returns whether the options select the stream and the time of `line`.
    pub fn matches(&self, line: &LogLine) -> bool {
        let is_selected_stream = match line.stream {
            LogStream::Stdout => self.stdout,
            LogStream::Stderr => self.stderr,
            LogStream::Engine => true,
        };
        is_selected_stream
            && self.since.is_none_or(|since| line.time >= since)
            && self.until.is_none_or(|until| line.time <= until)
    }
}

#[cfg(test)]
mod tests;
