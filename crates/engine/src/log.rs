//! The log of a container: a folder with numbered segment files, which consist of records.
//!
//! A record has a time (8 bytes, nanoseconds since 1970), stream and flags (1 byte), a length (4 bytes), data, and the length
//! again, so that the end can be read backwards. All numbers are little endian. Only the shim writes the log ([`writer`]).
//! Readers ([`reader`]) follow the numbers of the segments, so they miss no rotation.

pub mod reader;
pub mod writer;

use std::path::{Path, PathBuf};

use bytes::Bytes;

/// Bytes before a record's data.
pub const HEADER_SIZE: usize = 13;
/// Bytes after a record's data.
pub const TRAILER_SIZE: usize = 4;
/// The longest data of one record. Longer lines are split and marked as partial.
pub const MAX_DATA: usize = 16 << 10;
/// This flag means that the line continues in the next record of the stream.
const PARTIAL_FLAG: u8 = 0x80;

/// The source of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStream {
    /// The engine, which reports dropped output.
    Engine = 0,
    Stdout = 1,
    Stderr = 2,
}

/// One line of a container's output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// Nanoseconds since 1970.
    pub time: u64,
    pub stream: LogStream,
    /// The text without its line end.
    pub data: Bytes,
    /// Whether the line continues in the next record of its stream.
    pub partial: bool,
}

/// Which lines are read.
#[derive(Debug, Clone, Copy)]
pub struct LogOptions {
    /// Whether to wait for new lines until the container ends.
    pub follow: bool,
    /// Only this number of lines at the end.
    pub tail: Option<u64>,
    /// Only lines not older than this, in nanoseconds since 1970.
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
        let stream = match line.stream {
            LogStream::Stdout => self.stdout,
            LogStream::Stderr => self.stderr,
            LogStream::Engine => true,
        };
        stream && self.since.is_none_or(|since| line.time >= since)
    }
}

/// Appends one record to `out`. `data` must not be longer than [`MAX_DATA`].
pub fn encode(out: &mut Vec<u8>, time: u64, stream: LogStream, partial: bool, data: &[u8]) {
    let length = (data.len() as u32).to_le_bytes();
    out.extend_from_slice(&time.to_le_bytes());
    out.push(stream as u8 | if partial { PARTIAL_FLAG } else { 0 });
    out.extend_from_slice(&length);
    out.extend_from_slice(data);
    out.extend_from_slice(&length);
}

/// Decodes time, stream, partial flag and length of the data. Returns `None` if the header is invalid.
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
    (length <= MAX_DATA).then(|| (u64::from_le_bytes(time), stream, partial, length))
}

/// The path of a segment.
pub fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:08}"))
}

/// The numbers of the existing segments in ascending order.
pub fn segments(dir: &Path) -> Vec<u64> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let mut numbers: Vec<u64> =
        entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

#[cfg(test)]
mod tests;
