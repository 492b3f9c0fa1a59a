//! Splits container output into log records.

use memchr::memchr;

use super::writer::Writer;
use super::{Ending, LogStream, MAX_PAYLOAD_SIZE};

/// Splits a byte stream into lines and adds them to a log.
pub struct LineSplitter {
    stream: LogStream,
    /// The start of a line whose end has not been read yet.
    pending: Vec<u8>,
}

impl LineSplitter {
    /// Creates a splitter for `stream`.
    pub fn new(stream: LogStream) -> Self {
        Self { stream, pending: Vec::new() }
    }

    /// Consumes `bytes` and adds a record to `log` for each complete line.
    pub fn feed(&mut self, mut bytes: &[u8], now: u64, log: &mut Writer) {
        while let Some(end) = memchr(b'\n', bytes) {
            let last = self.emit_full_records(&bytes[..end], now, log);
            self.emit_record(last, Ending::Newline, now, log);
            bytes = &bytes[end + 1..];
        }

        let remainder = self.emit_full_records(bytes, now, log);
        self.pending.extend_from_slice(remainder);
    }

    /// Adds an unterminated final line.
    pub fn finish(&mut self, now: u64, log: &mut Writer) {
        if !self.pending.is_empty() {
            log.push(now, self.stream, Ending::Partial, &std::mem::take(&mut self.pending));
        }
    }

    /// Emits partial records while the line exceeds [`MAX_PAYLOAD_SIZE`]. Returns the remaining
    /// bytes.
    fn emit_full_records<'a>(
        &mut self,
        mut bytes: &'a [u8],
        now: u64,
        log: &mut Writer,
    ) -> &'a [u8] {
        while self.pending.len() + bytes.len() > MAX_PAYLOAD_SIZE {
            let (head, tail) = bytes.split_at(MAX_PAYLOAD_SIZE - self.pending.len());
            self.emit_record(head, Ending::Partial, now, log);
            bytes = tail;
        }
        bytes
    }

    /// Emits the pending bytes followed by `last`. Most lines arrive in a single read and are
    /// copied only once.
    fn emit_record(&mut self, last: &[u8], ending: Ending, now: u64, log: &mut Writer) {
        if self.pending.is_empty() {
            return log.push(now, self.stream, ending, last);
        }
        self.pending.extend_from_slice(last);
        log.push(now, self.stream, ending, &self.pending);
        self.pending.clear();
    }
}
