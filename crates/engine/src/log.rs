//! Container log storage: a directory of numbered segment files containing records.
//!
//! Each record consists of a timestamp (8 bytes, nanoseconds since the Unix epoch), stream and flags (1 byte), a length
//! (4 bytes), the data, and a repeated length that allows reading backward. All integers are little-endian. Only the
//! shim writes to the log ([`writer`]). Readers ([`reader`]) track segment numbers, so they handle rotation without
//! gaps.

pub mod reader;
pub mod writer;

use std::path::{Path, PathBuf};

use bytes::Bytes;

/// Size of a record header in bytes.
pub const HEADER_SIZE: usize = 13;
/// Size of a record trailer in bytes.
pub const TRAILER_SIZE: usize = 4;
/// Maximum payload size of a record in bytes. Longer lines are split into partial records.
pub const MAX_PAYLOAD_SIZE: usize = 16 << 10;
/// Flag indicating that the line continues in the stream's next record.
const PARTIAL_FLAG: u8 = 0x80;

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
    /// Whether the line continues in the next record of its stream.
    pub partial: bool,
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
    pub stdout: bool,
    pub stderr: bool,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { follow: false, tail: None, since: None, stdout: true, stderr: true }
    }
}

impl LogOptions {
    fn matches(&self, line: &LogLine) -> bool {
        let is_selected_stream = match line.stream {
            LogStream::Stdout => self.stdout,
            LogStream::Stderr => self.stderr,
            LogStream::Engine => true,
        };
        is_selected_stream && self.since.is_none_or(|since| line.time >= since)
    }
}

/// Appends a record to `out`. `data` must not exceed [`MAX_PAYLOAD_SIZE`] bytes.
pub fn encode(out: &mut Vec<u8>, time: u64, stream: LogStream, partial: bool, data: &[u8]) {
    let length = (data.len() as u32).to_le_bytes();
    out.extend_from_slice(&time.to_le_bytes());
    out.push(stream as u8 | if partial { PARTIAL_FLAG } else { 0 });
    out.extend_from_slice(&length);
    out.extend_from_slice(data);
    out.extend_from_slice(&length);
}

/// Decodes a header into its timestamp, stream, partial flag and payload length. Returns `None` if the header is invalid.
pub fn decode_header(bytes: &[u8; HEADER_SIZE]) -> Option<(u64, LogStream, bool, usize)> {
    let mut time = [0; 8];
    time.copy_from_slice(&bytes[..8]);
    let mut length = [0; 4];
    length.copy_from_slice(&bytes[9..]);
    let stream = match bytes[8] & !PARTIAL_FLAG {
        0 => LogStream::Engine,
        1 => LogStream::Stdout,
        2 => LogStream::Stderr,
        _ => return None,
    };
    let length = u32::from_le_bytes(length) as usize;
    let partial = bytes[8] & PARTIAL_FLAG != 0;
    (length <= MAX_PAYLOAD_SIZE).then(|| (u64::from_le_bytes(time), stream, partial, length))
}

/// Returns the path of a segment file.
pub fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:08}"))
}

/// Returns the existing segment numbers in ascending order.
pub fn segment_numbers(dir: &Path) -> Vec<u64> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let mut numbers: Vec<u64> =
        entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

#[cfg(test)]
mod tests;
