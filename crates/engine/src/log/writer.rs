//! Log writer used by the shim. Write errors are not propagated: the output is dropped, and the number of dropped bytes
//! is reported in the log later.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::PathBuf;

use memchr::memchr;
use swarm_disk::Level;

use super::{LogStream, MAX_PAYLOAD_SIZE, encode, segment_numbers, segment_path};

/// Appends records and rotates segments according to the size and count limits.
pub struct Writer {
    dir: PathBuf,
    max_size: u64,
    max_files: u32,
    segment: u64,
    segment_size: u64,
    file: Option<File>,
    dropped_bytes: u64,
    /// Portion of `dropped_bytes` that a notice in the log has already reported.
    reported_bytes: u64,
    /// Whether the last check detected disk pressure.
    disk_pressure: bool,
    /// Time of the last disk space check, in nanoseconds since the Unix epoch.
    last_disk_check: u64,
}

/// Interval between disk space checks, in nanoseconds.
const CHECK_INTERVAL_NANOS: u64 = 1_000_000_000;

impl Writer {
    /// Creates a writer that starts a new segment in `dir`. `max_size` is the segment size limit in bytes; 0 disables
    /// logging. At least one segment is retained.
    pub fn new(dir: PathBuf, max_size: u64, max_files: u32) -> Self {
        let segment = segment_numbers(&dir).last().map_or(1, |last| last + 1);
        let max_files = max_files.max(1);
        Self {
            dir,
            max_size,
            max_files,
            segment,
            segment_size: 0,
            file: None,
            dropped_bytes: 0,
            reported_bytes: 0,
            disk_pressure: false,
            last_disk_check: 0,
        }
    }

    /// Returns the total number of record bytes that could not be written.
    pub fn dropped_bytes(&self) -> u64 {
        self.dropped_bytes
    }

    /// Appends complete, encoded records.
    pub fn append(&mut self, records: &[u8], now: u64) {
        if records.is_empty() || self.max_size == 0 {
            return;
        }
        if self.is_under_disk_pressure(now) {
            self.dropped_bytes += records.len() as u64;
            return;
        }
        if self.dropped_bytes > self.reported_bytes {
            self.report_dropped(now);
        }
        if !self.write(records) {
            self.dropped_bytes += records.len() as u64;
        }
    }

    /// Returns whether the disk is low on space. Output is then dropped to preserve space for more important writes.
    fn is_under_disk_pressure(&mut self, now: u64) -> bool {
        if now.abs_diff(self.last_disk_check) >= CHECK_INTERVAL_NANOS {
            self.last_disk_check = now;
            self.disk_pressure = swarm_disk::check_space(&self.dir, Level::Critical).is_err();
        }
        self.disk_pressure
    }

    fn report_dropped(&mut self, now: u64) {
        let missing = self.dropped_bytes - self.reported_bytes;
        let message =
            format!("{missing} bytes of output were dropped: the log could not be written");
        let mut record = Vec::new();
        encode(&mut record, now, LogStream::Engine, false, message.as_bytes());
        if self.write(&record) {
            self.reported_bytes = self.dropped_bytes;
        }
    }

    /// Writes to the current segment, rotating first if necessary. Returns whether the write succeeded.
    fn write(&mut self, records: &[u8]) -> bool {
        if self.segment_size > 0 && self.segment_size + records.len() as u64 > self.max_size {
            self.rotate();
        }
        if self.file.is_none() && !self.open_segment() {
            return false;
        }
        let Some(file) = self.file.as_mut() else { return false };
        match file.write_all(records) {
            Ok(()) => {
                self.segment_size += records.len() as u64;
                true
            }
            Err(_) => {
                // Remove the partial record, which would prevent readers from locating the next one.
                if file.set_len(self.segment_size).is_err() {
                    self.rotate();
                }
                false
            }
        }
    }

    fn open_segment(&mut self) -> bool {
        let path = segment_path(&self.dir, self.segment);
        self.file = OpenOptions::new().create(true).append(true).open(path).ok();
        self.segment_size = 0;
        self.file.is_some()
    }

    fn rotate(&mut self) {
        self.file = None;
        self.segment_size = 0;
        self.segment += 1;
        let max_files = u64::from(self.max_files);
        for old in segment_numbers(&self.dir) {
            if old + max_files <= self.segment {
                // A failed removal is retried on the next rotation.
                let _ = fs::remove_file(segment_path(&self.dir, old));
            }
        }
    }
}

/// Splits a byte stream into lines and encodes them as records.
pub struct LineSplitter {
    stream: LogStream,
    pending: Vec<u8>,
}

impl LineSplitter {
    /// Creates a splitter for `stream`.
    pub fn new(stream: LogStream) -> Self {
        Self { stream, pending: Vec::new() }
    }

    /// Consumes `bytes` and appends a record to `out` for each complete line.
    pub fn feed(&mut self, mut bytes: &[u8], now: u64, out: &mut Vec<u8>) {
        while let Some(end) = memchr(b'\n', bytes) {
            let last = self.emit_full_records(&bytes[..end], now, out);
            self.emit_record(last, false, now, out);
            bytes = &bytes[end + 1..];
        }
        let remainder = self.emit_full_records(bytes, now, out);
        self.pending.extend_from_slice(remainder);
    }

    /// Flushes an unterminated final line.
    pub fn finish(&mut self, now: u64, out: &mut Vec<u8>) {
        if !self.pending.is_empty() {
            encode(out, now, self.stream, false, &self.pending);
            self.pending = Vec::new();
        }
    }

    /// Emits partial records while the line exceeds [`MAX_PAYLOAD_SIZE`]. Returns the remaining bytes.
    fn emit_full_records<'a>(
        &mut self,
        mut bytes: &'a [u8],
        now: u64,
        out: &mut Vec<u8>,
    ) -> &'a [u8] {
        while self.pending.len() + bytes.len() > MAX_PAYLOAD_SIZE {
            let (head, tail) = bytes.split_at(MAX_PAYLOAD_SIZE - self.pending.len());
            self.emit_record(head, true, now, out);
            bytes = tail;
        }
        bytes
    }

    /// Emits the pending bytes followed by `last`. Most lines arrive in a single read and are copied only once.
    fn emit_record(&mut self, last: &[u8], partial: bool, now: u64, out: &mut Vec<u8>) {
        if self.pending.is_empty() {
            return encode(out, now, self.stream, partial, last);
        }
        self.pending.extend_from_slice(last);
        encode(out, now, self.stream, partial, &self.pending);
        self.pending.clear();
    }
}
