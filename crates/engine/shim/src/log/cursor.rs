//! Read positions in a log. All functions perform blocking I/O.

use std::fs::File;
use std::io::{self, BufReader, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

use memchr::memrchr;
use serde::{Deserialize, Serialize};

use super::json::Decoder;
use super::{LogLine, LogOptions, Segment, order};

/// Size of the read buffer in bytes.
const BUFFER_SIZE: usize = 64 << 10;
/// Number of streams in a log, including the engine stream.
const STREAM_COUNT: usize = 3;
/// Maximum number of unrelated records to skip when searching backward for the start of a split
/// line. Fragments of a line are written close together.
const MAX_SKIPPED_RECORDS: u32 = 64;

/// A position in a log. It stays valid across rotations and restarts, so it can be stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    segment: Segment,
    offset: u64,
    /// Number of records before this position, including those that rotation has deleted. Valid only
    /// for a cursor that has read batches from the start of a segment.
    pub record: u64,
}

impl Position {
    /// The position before the first record that was ever written.
    pub const START: Self = Self { segment: Segment(0), offset: 0, record: 0 };

    /// Returns the position before the oldest record in `dir`.
    pub fn oldest(dir: &Path) -> Self {
        Segment::list(dir).first().map_or(Self::START, |segment| Self::start_of(*segment))
    }

    fn start_of(segment: Segment) -> Self {
        Self::new(segment, 0)
    }

    pub(super) fn new(segment: Segment, offset: u64) -> Self {
        Self { segment, offset, record: segment.first_record() }
    }
}

/// Consecutive lines of one segment.
#[derive(Debug, Default)]
pub struct Batch {
    pub lines: Vec<LogLine>,
    /// Whether more lines may be available immediately.
    pub has_more: bool,
}

/// Reads a log forward.
#[derive(Debug)]
pub struct Cursor {
    position: Position,
    /// The current segment. It is kept open so that it can be read to the end after rotation has
    /// deleted it.
    file: Option<File>,
}

impl Cursor {
    /// Creates a cursor at `position`. If that was deleted, the cursor continues with the oldest
    /// record.
    pub fn new(position: Position) -> Self {
        Self { position, file: None }
    }

    /// Creates a cursor that precedes all lines from `time` on, and few older ones.
    pub fn before_time(dir: &Path, time: u64) -> io::Result<Self> {
        let position =
            if order::is_sorted(dir) { order::find(dir, time)? } else { Position::START };
        Ok(Self::new(position))
    }

    /// Creates a cursor positioned before the last `lines` lines that match `options`.
    pub fn before_end(dir: &Path, lines: u64, options: &LogOptions) -> io::Result<Self> {
        let mut position = None;
        let mut tail = TailScan { remaining: lines, ..TailScan::default() };
        let mut decoder = Decoder::default();
        let since = options.since.filter(|_| order::is_sorted(dir)).unwrap_or(0);
        let limit = options.until.map(|until| end_of_range(dir, until)).transpose()?.flatten();

        for segment in Segment::list(dir).into_iter().rev() {
            let Ok(file) = File::open(segment.path(dir)) else { break };
            let mut end = match limit {
                Some(limit) if segment > limit.segment => continue,
                Some(limit) if segment == limit.segment => limit.offset,
                _ => file.metadata()?.len(),
            };
            // If no line matches, the cursor starts at the end of the newest segment.
            position.get_or_insert(Position::new(segment, end));

            while end > 0 && !tail.is_complete() {
                let record = decoder.record_before(&file, end)?;
                end -= record.size;
                let Some(line) = record.line else { continue };
                if line.time < since {
                    return Ok(Self::new(position.unwrap_or(Position::START)));
                }

                let is_in_tail = tail.visit(&line, options.matches(&line));
                if is_in_tail {
                    position = Some(Position::new(segment, end));
                }
            }

            if tail.is_complete() {
                break;
            }
        }
        Ok(Self::new(position.unwrap_or(Position::START)))
    }

    /// Returns the position of the next record.
    pub fn position(&self) -> Position {
        self.position
    }

    /// Reads records from the log in `dir` until they exceed `max_bytes` in their stored form.
    pub fn read_batch(&mut self, dir: &Path, max_bytes: u64) -> io::Result<Batch> {
        // Look for a newer segment before reading. If there is one, the writer has finished with
        // this segment, so no record can be appended between the read and the switch.
        let next = Segment::list(dir).into_iter().find(|other| *other > self.position.segment);
        let mut batch = self.read_segment(dir, max_bytes)?;

        if let Some(next) = next
            && !batch.has_more
        {
            // A batch belongs to one segment. So the cursor moves to the next segment only once a
            // read of the current one has returned no lines.
            if batch.lines.is_empty() {
                *self = Self::new(Position::start_of(next));
            }
            batch.has_more = true;
        }
        Ok(batch)
    }

    /// Fills `buffer` with whole records in their stored form, and returns their size, or 0 at the
    /// end of the log. The buffer must have at least [`MAX_RECORD_SIZE`](super::MAX_RECORD_SIZE)
    /// bytes.
    pub fn read_stored(&mut self, dir: &Path, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            // The order matters as in `read_batch`.
            let next = Segment::list(dir).into_iter().find(|other| *other > self.position.segment);
            let length = match self.open_segment(dir)? {
                Some((file, position)) => file.read_at(buffer, position.offset)?,
                None => 0,
            };

            // A full buffer without a newline is corrupt, and is returned in order to skip it.
            let size = match memrchr(b'\n', &buffer[..length]) {
                Some(last) => last + 1,
                None if length == buffer.len() => length,
                None => 0,
            };
            self.position.offset += size as u64;

            match next {
                Some(next) if size == 0 => *self = Self::new(Position::start_of(next)),
                _ => return Ok(size),
            }
        }
    }

    /// Returns the current segment, unless it does not exist, and the position in it.
    fn open_segment(&mut self, dir: &Path) -> io::Result<Option<(&File, &mut Position)>> {
        let position = &mut self.position;
        let file = match &mut self.file {
            Some(file) => file,
            unopened @ None => match File::open(position.segment.path(dir)) {
                Ok(file) => unopened.insert(file),
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(error),
            },
        };

        // A user may truncate the log file, which `docker inspect` shows as `LogPath`, to clear it.
        // If the file has shrunk, read it from its start.
        if file.metadata()?.len() < position.offset {
            position.offset = 0;
        }
        Ok(Some((&*file, position)))
    }

    fn read_segment(&mut self, dir: &Path, max_bytes: u64) -> io::Result<Batch> {
        let mut batch = Batch::default();
        let Some((mut file, position)) = self.open_segment(dir)? else { return Ok(batch) };

        let end = file.seek(SeekFrom::Start(position.offset))?.saturating_add(max_bytes);
        let mut reader = BufReader::with_capacity(BUFFER_SIZE, file);
        let mut decoder = Decoder::default();
        while !batch.has_more {
            let Some(record) = decoder.next_record(&mut reader)? else { break };
            position.offset += record.size;
            position.record += 1;
            batch.lines.extend(record.line);
            batch.has_more = position.offset >= end;
        }
        Ok(batch)
    }
}

/// Returns a position shortly after the last line that is not newer than `until`, or `None` if the
/// log is unsorted.
fn end_of_range(dir: &Path, until: u64) -> io::Result<Option<Position>> {
    if !order::is_sorted(dir) {
        return Ok(None);
    }

    let mut cursor = Cursor::before_time(dir, until.saturating_add(1))?;
    loop {
        let batch = cursor.read_batch(dir, BUFFER_SIZE as u64)?;
        if !batch.has_more || batch.lines.last().is_some_and(|line| line.time > until) {
            return Ok(Some(cursor.position));
        }
    }
}

/// State for scanning backward to find the last lines of a log, its *tail*.
///
/// A long line is stored as several *fragments* followed by a record that ends it, and records of
/// other streams may lie between them. The scan meets the end of a line first and counts it. It
/// must then continue, even if it has enough lines, until it has also seen that line's fragments.
#[derive(Default)]
struct TailScan {
    /// Number of lines still to find.
    remaining: u64,
    /// Per stream, whether a record has been visited.
    has_records: [bool; STREAM_COUNT],
    /// Per stream, whether the earliest line found so far may start in an earlier record.
    may_start_earlier: [bool; STREAM_COUNT],
    /// Number of consecutive records that are not part of the tail.
    skipped: u32,
}

impl TailScan {
    fn is_complete(&self) -> bool {
        if self.remaining > 0 {
            return false;
        }
        let may_have_fragments = self.may_start_earlier.contains(&true);
        !may_have_fragments || self.skipped > MAX_SKIPPED_RECORDS
    }

    /// Processes the preceding record and returns whether it is part of the tail.
    fn visit(&mut self, record: &LogLine, is_match: bool) -> bool {
        let stream = record.stream as usize;
        let is_newest = !self.has_records[stream];
        self.has_records[stream] = true;
        // The newest record of a stream counts as a line even if its end has not been written yet.
        let ends_line = is_newest || !record.is_fragment();

        let is_included = if !is_match {
            false
        } else if ends_line {
            self.remaining > 0
        } else {
            // A fragment belongs to the tail if the end of its line does.
            self.may_start_earlier[stream]
        };

        if is_match {
            self.may_start_earlier[stream] = is_included;
        }
        if is_included && ends_line {
            self.remaining -= 1;
        }
        self.skipped = if is_included { 0 } else { self.skipped + 1 };
        is_included
    }
}
