//! Reads the selected lines of one log in short steps. All functions perform blocking I/O.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use memchr::memrchr;

use super::search::Fragments;
use super::{Batch, Cursor, Decoder, LogLine, LogOptions, LogSearch, Position, order};

/// Number of stored bytes that a step decodes if there is no search.
const BATCH_SIZE: u64 = 64 << 10;
/// Size in bytes of the buffer of a search, in which the largest record fits.
const SEARCH_BUFFER_SIZE: usize = super::MAX_RECORD_SIZE as usize;
/// Number of buffers that a step searches without a match.
const BUFFERS_PER_STEP: usize = 64;
/// Maximum memory for the last matches in bytes. Beyond it, a tail has more lines than requested.
const MAX_TAIL_BYTES: usize = 16 << 20;

/// The progress of a reader.
pub(super) struct Scan {
    cursor: Cursor,
    options: LogOptions,
    search: Option<Arc<LogSearch>>,
    fragments: Fragments,
    /// The last matches, until the end of the log shows that they are its tail.
    tail: Option<Tail>,
    /// Whether the rest of the log is newer than the selected time range.
    pub is_past_range: bool,
}

impl Scan {
    pub fn open(
        dir: &Path,
        options: LogOptions,
        search: Option<Arc<LogSearch>>,
    ) -> io::Result<Self> {
        let tail = options.tail.filter(|lines| *lines > 0 && search.is_some());
        let cursor = match (options.tail, options.since) {
            (Some(lines), _) if tail.is_none() => Cursor::before_end(dir, lines, &options)?,
            (_, Some(since)) => Cursor::before_time(dir, since)?,
            _ => Cursor::new(Position::START),
        };

        let tail = tail.map(|max_lines| Tail { max_lines, lines: VecDeque::new(), bytes: 0 });
        let fragments = Fragments::default();
        Ok(Self { cursor, options, search, fragments, tail, is_past_range: false })
    }

    /// Returns the next selected lines, of which there may be none.
    pub fn step(&mut self, dir: &Path) -> io::Result<Batch> {
        let mut batch = match self.search.clone() {
            Some(search) => self.search(dir, &search)?,
            None => {
                let mut batch = self.cursor.read_batch(dir, BATCH_SIZE)?;
                self.check_range(dir, batch.lines.last());
                batch.lines.retain(|line| self.options.matches(line));
                batch
            }
        };

        batch.has_more &= !self.is_past_range;
        Ok(batch)
    }

    fn search(&mut self, dir: &Path, search: &LogSearch) -> io::Result<Batch> {
        let mut buffer = vec![0; SEARCH_BUFFER_SIZE];
        let mut matches = Vec::new();
        let mut has_more = true;

        for _ in 0..BUFFERS_PER_STEP {
            let size = self.cursor.read_stored(dir, &mut buffer)?;
            let stored = &buffer[..size];
            matches = search.find(stored, &mut self.fragments);
            self.check_range(dir, last_line(stored).as_ref());

            has_more = size > 0 && !self.is_past_range;
            if !has_more || !matches.is_empty() {
                break;
            }
        }

        if !has_more && !self.options.follow {
            matches.extend(self.fragments.iter_mut().filter_map(|line| search.take_if_match(line)));
        }
        matches.retain(|line| line.last().is_some_and(|last| self.options.matches(last)));

        if let Some(tail) = &mut self.tail {
            matches = matches.into_iter().flat_map(|line| tail.push(line)).collect();
        }
        if !has_more && let Some(tail) = self.tail.take() {
            matches.extend(tail.lines);
        }
        Ok(Batch { lines: matches.into_iter().flatten().collect(), has_more })
    }

    fn check_range(&mut self, dir: &Path, newest: Option<&LogLine>) {
        if let (Some(until), Some(newest)) = (self.options.until, newest) {
            self.is_past_range = newest.time > until && order::is_sorted(dir);
        }
    }
}

fn last_line(stored: &[u8]) -> Option<LogLine> {
    let stored = stored.strip_suffix(b"\n")?;
    Decoder::default().decode(&stored[memrchr(b'\n', stored).map_or(0, |newline| newline + 1)..])
}

struct Tail {
    max_lines: u64,
    lines: VecDeque<Vec<LogLine>>,
    bytes: usize,
}

impl Tail {
    /// Adds a line. Returns an older one that may belong to the tail, but that exceeds the memory
    /// limit.
    fn push(&mut self, line: Vec<LogLine>) -> Option<Vec<LogLine>> {
        self.bytes += memory_size(&line);
        self.lines.push_back(line);

        let is_complete = self.lines.len() as u64 > self.max_lines;
        if !is_complete && self.bytes <= MAX_TAIL_BYTES {
            return None;
        }

        let oldest = self.lines.pop_front()?;
        self.bytes -= memory_size(&oldest);
        (!is_complete).then_some(oldest)
    }
}

fn memory_size(line: &[LogLine]) -> usize {
    size_of_val(line) + line.iter().map(|record| record.data.len()).sum::<usize>()
}
