//! Log writer used by the shim. Write errors are not propagated: the output is dropped, and the
//! number of dropped bytes is reported in the log later.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use memchr::memchr_iter;
use swarm_disk::Level;

use super::json::Encoder;
use super::json_file::{self, WriterSettings};
use super::{Ending, LogStream, Segment, order};

/// Interval between disk space checks, in nanoseconds.
const CHECK_INTERVAL_NANOS: u64 = 1_000_000_000;
/// Size at which buffered records are written. The JSON record of a short line is many times larger
/// than the line, so buffering all records of one read would take too much of the shim's memory.
const BUFFER_SIZE: usize = 32 << 10;

/// Appends records and rotates segments according to the size and count limits.
pub struct Writer {
    dir: PathBuf,
    max_size: u64,
    max_files: u32,
    json_file: Option<PathBuf>,
    encoder: Encoder,
    segment: Segment,
    segment_size: u64,
    /// Number of records in the segment, or `None` if an earlier run wrote some of them.
    segment_records: Option<u64>,
    file: Option<File>,
    buffer: Vec<u8>,
    buffered_records: u64,
    /// Bytes of container output in `buffer`.
    buffered_output: u64,
    dropped_bytes: u64,
    /// Portion of `dropped_bytes` that a notice in the log has already reported.
    reported_bytes: u64,
    /// Whether the last check detected disk pressure.
    disk_pressure: bool,
    /// Time of the last disk space check, in nanoseconds since the Unix epoch.
    last_disk_check: u64,
    /// Time of the newest record.
    last_time: u64,
}

impl Writer {
    /// Creates a writer that continues the log in `dir`. `max_size` is the size in bytes at which a
    /// segment is rotated; 0 disables logging. At least one segment is retained.
    pub fn new(dir: PathBuf, max_size: u64, max_files: u32, settings: WriterSettings) -> Self {
        let newest = Segment::list(&dir).pop();
        let mut writer = Self {
            last_time: order::last_time(&dir).unwrap_or(0),
            dir,
            max_size,
            max_files: max_files.max(1),
            json_file: settings.json_file,
            encoder: Encoder::new(&settings.attributes),
            segment: Segment(newest.map_or(0, Segment::first_record)),
            segment_size: 0,
            segment_records: None,
            file: None,
            buffer: Vec::new(),
            buffered_records: 0,
            buffered_output: 0,
            dropped_bytes: 0,
            reported_bytes: 0,
            disk_pressure: false,
            last_disk_check: 0,
        };
        if max_size > 0 {
            writer.file = writer.open_segment().ok();
        }
        writer
    }

    /// Returns the total number of bytes of output that could not be written.
    pub fn dropped_bytes(&self) -> u64 {
        self.dropped_bytes
    }

    /// Adds a record, which is written by the next [`Writer::flush`] at the latest.
    pub(super) fn push(&mut self, now: u64, stream: LogStream, ending: Ending, data: &[u8]) {
        if self.max_size == 0 {
            return;
        }

        let newline_len = if ending == Ending::Newline { 1 } else { 0 };
        let output_size = data.len() as u64 + newline_len;
        if self.is_under_disk_pressure(now) {
            self.dropped_bytes += output_size;
            return;
        }

        // If the mark cannot be written, the next record tries again.
        if now >= self.last_time || File::create(self.dir.join(order::UNSORTED_FILE)).is_ok() {
            self.last_time = now;
        }

        // Both steps must happen between batches: buffered records belong to the current segment,
        // and the notice about dropped output is written separately.
        if self.buffer.is_empty() && self.segment_size >= self.max_size {
            self.rotate();
        }
        if self.buffer.is_empty() && self.dropped_bytes > self.reported_bytes {
            self.report_dropped(now);
        }

        self.encoder.encode(&mut self.buffer, now, stream, ending, data);
        self.buffered_records += 1;
        self.buffered_output += output_size;

        let is_segment_full = self.segment_size + self.buffer.len() as u64 >= self.max_size;
        if is_segment_full || self.buffer.len() >= BUFFER_SIZE {
            self.flush();
        }
    }

    /// Writes the buffered records. Returns `false` if they were dropped.
    pub fn flush(&mut self) -> bool {
        let is_written = self.buffer.is_empty() || self.write_buffer();
        if is_written {
            self.segment_size += self.buffer.len() as u64;
            self.segment_records = self.segment_records.map(|n| n + self.buffered_records);
        } else {
            self.dropped_bytes += self.buffered_output;
        }

        self.buffered_records = 0;
        self.buffered_output = 0;
        self.buffer.clear();
        // One large record can grow the buffer far beyond its usual size. Release that memory, but
        // keep enough for a batch, which ends only after it has reached `BUFFER_SIZE`.
        self.buffer.shrink_to(2 * BUFFER_SIZE);
        is_written
    }

    /// Returns whether the disk is low on space. Output is then dropped to preserve space for more
    /// important writes.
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
        self.encoder.encode(
            &mut self.buffer,
            now,
            LogStream::Engine,
            Ending::Newline,
            message.as_bytes(),
        );
        self.buffered_records += 1;
        if self.flush() {
            self.reported_bytes = self.dropped_bytes;
        }
    }

    fn write_buffer(&mut self) -> bool {
        if self.file.is_none() {
            self.file = self.open_segment().ok();
        }
        let Some(file) = self.file.as_mut() else { return false };
        if file.write_all(&self.buffer).is_ok() {
            return true;
        }

        // The failed write may have left part of a record, so restore the previous size. If a user
        // has truncated the file, it is already shorter and must not be extended.
        if file.metadata().is_ok_and(|metadata| metadata.len() > self.segment_size) {
            let _ = file.set_len(self.segment_size);
        }
        self.file = None;
        false
    }

    fn open_segment(&mut self) -> io::Result<File> {
        let path = self.segment.path(&self.dir);
        let mut options = OpenOptions::new();
        options.read(true).append(true).mode(0o640);
        let mut file = options.clone().create(true).open(&path)?;
        if let Some(link) = &self.json_file {
            // Log shippers watch the directory of the link, and inotify reports a write only to the
            // directory through which the file was opened. So write through the link if possible.
            options.custom_flags(libc::O_NOFOLLOW);
            if let Ok(linked) = json_file::link(&path, link).and_then(|()| options.open(link)) {
                file = linked;
            }
        }

        self.segment_size = file.metadata()?.len();
        self.segment_records = if self.segment_size == 0 { Some(0) } else { None };

        // Terminate a record that a power loss has cut off, so that it does not corrupt the next.
        if self.segment_size > 0 {
            let mut last_byte = [0];
            file.read_exact_at(&mut last_byte, self.segment_size - 1)?;
            if last_byte != *b"\n" {
                self.segment_size += file.write(b"\n")? as u64;
            }
        }
        Ok(file)
    }

    fn rotate(&mut self) {
        let records = match self.segment_records {
            Some(records) => records,
            None => count_lines(&self.segment.path(&self.dir)).unwrap_or(0),
        };
        // Advance by at least one, so that the new segment never has the name of the old one.
        self.segment = Segment(self.segment.first_record() + records.max(1));

        // The new segment counts toward `max_files`.
        let segments = Segment::list(&self.dir);
        let excess = segments.len().saturating_sub(self.max_files as usize - 1);
        if let Some(path) = &self.json_file {
            json_file::rotate(path, segments.len() - excess);
        }

        self.segment_size = 0;
        // Create the new segment first: it carries the record count, which must survive a crash.
        self.file = self.open_segment().ok();

        for segment in &segments[..excess] {
            // A failed removal is retried on the next rotation.
            let _ = fs::remove_file(segment.path(&self.dir));
        }
    }
}

fn count_lines(path: &Path) -> io::Result<u64> {
    let mut reader = BufReader::with_capacity(BUFFER_SIZE, File::open(path)?);
    let mut lines = 0;
    loop {
        let chunk = reader.fill_buf()?;
        let length = chunk.len();
        if length == 0 {
            return Ok(lines);
        }
        lines += memchr_iter(b'\n', chunk).count() as u64;
        reader.consume(length);
    }
}
