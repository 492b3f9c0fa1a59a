//! Log reader with tail and follow support.
//!
//! Lines are delivered through a bounded channel, so a slow consumer does not affect other readers.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, watch};

use super::{
    HEADER_SIZE, LogLine, LogOptions, MAX_PAYLOAD_SIZE, TRAILER_SIZE, decode_header,
    segment_numbers, segment_path,
};

/// Maximum number of lines buffered per reader. At 16 KiB per line, this uses at most 4 MiB.
const READ_AHEAD_LINES: usize = 256;
/// Interval for polling the log in follow mode when no inotify event arrives.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Number of streams in a log, including the engine stream.
const STREAM_COUNT: usize = 3;
/// Maximum number of unrelated records to skip when searching backward for the start of a split line. Fragments of a
/// line are written close together.
const MAX_SKIPPED_RECORDS: u32 = 64;

type LineResult = io::Result<LogLine>;

/// Spawns a reader on the current Tokio runtime. `exited` must become true after the container has exited and its log is
/// complete. Dropping the returned stream stops the reader.
pub fn read(dir: PathBuf, options: LogOptions, exited: watch::Receiver<bool>) -> Lines {
    let (sender, receiver) = mpsc::channel(READ_AHEAD_LINES);
    tokio::spawn(async move {
        if let Err(error) = stream_lines(dir, options, exited, &sender).await {
            // Ignore the error if the receiver has been dropped.
            let _ = sender.send(Err(error)).await;
        }
    });
    tokio_stream::wrappers::ReceiverStream::new(receiver)
}

/// Stream of log lines.
pub type Lines = tokio_stream::wrappers::ReceiverStream<LineResult>;

async fn stream_lines(
    dir: PathBuf,
    options: LogOptions,
    mut exited: watch::Receiver<bool>,
    sender: &mpsc::Sender<LineResult>,
) -> io::Result<()> {
    let watcher = options.follow.then(|| Watcher::new(&dir)).transpose().unwrap_or_else(|error| {
        // The inotify watch limit may be exhausted; fall back to polling.
        tracing::debug!(
            error = %swarm_disk::ErrorDisplay(&error),
            "failed to watch log; falling back to polling"
        );
        None
    });
    let mut cursor = initial_cursor(&dir, &options).await?;
    loop {
        // Check for exit before reading the log so that the final lines are not missed.
        let done = *exited.borrow() || !options.follow;
        loop {
            let (next, lines, more) = tokio::task::spawn_blocking(move || {
                let mut cursor = cursor;
                let (lines, more) = cursor.read_batch(&options)?;
                Ok::<_, io::Error>((cursor, lines, more))
            })
            .await
            .map_err(io::Error::other)??;
            cursor = next;
            for line in lines {
                if sender.send(Ok(line)).await.is_err() {
                    return Ok(());
                }
            }
            if !more {
                break;
            }
        }
        if done {
            return Ok(());
        }
        let notified = async {
            match &watcher {
                Some(watcher) => watcher.changed().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = notified => changed?,
            // A closed channel indicates that the container was removed.
            result = exited.wait_for(|exited| *exited) => if result.is_err() { return Ok(()) },
            () = sender.closed() => return Ok(()),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

async fn initial_cursor(dir: &Path, options: &LogOptions) -> io::Result<Cursor> {
    let dir = dir.to_owned();
    let options = *options;
    tokio::task::spawn_blocking(move || match options.tail {
        Some(lines) => Cursor::before_end(dir, lines, &options),
        None => Ok(Cursor::oldest(dir)),
    })
    .await
    .map_err(io::Error::other)?
}

/// Read position in the log.
pub(super) struct Cursor {
    dir: PathBuf,
    segment: u64,
    offset: u64,
}

impl Cursor {
    pub(super) fn oldest(dir: PathBuf) -> Self {
        let segment = segment_numbers(&dir).first().copied().unwrap_or(1);
        Self { dir, segment, offset: 0 }
    }

    /// Creates a cursor positioned before the last `lines` lines that match `options`.
    pub(super) fn before_end(dir: PathBuf, lines: u64, options: &LogOptions) -> io::Result<Self> {
        let numbers = segment_numbers(&dir);
        let mut position = (numbers.last().copied().unwrap_or(1), 0);
        let mut tail = TailScan { remaining: lines, ..TailScan::default() };
        for (index, number) in numbers.iter().rev().enumerate() {
            let mut file = match File::open(segment_path(&dir, *number)) {
                Ok(file) => file,
                Err(_) => break,
            };
            let mut end = file.metadata()?.len();
            if index == 0 {
                position = (*number, end);
            }
            while end > 0 && !tail.is_complete() {
                let Some((start, record)) = record_before(&mut file, end)? else {
                    end = 0;
                    continue;
                };
                end = start;
                if tail.visit_record(&record, options.matches(&record)) {
                    position = (*number, start);
                }
            }
            if tail.is_complete() {
                break;
            }
        }
        Ok(Self { dir, segment: position.0, offset: position.1 })
    }

    /// Reads up to [`READ_AHEAD_LINES`] lines. The returned flag indicates whether more data may be available immediately.
    pub(super) fn read_batch(&mut self, options: &LogOptions) -> io::Result<(Vec<LogLine>, bool)> {
        let mut lines = Vec::new();
        let mut file = match File::open(segment_path(&self.dir, self.segment)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok((lines, self.advance_segment()));
            }
            Err(error) => return Err(error),
        };
        // Check before reading: once a newer segment exists, this segment is immutable.
        let is_sealed = segment_numbers(&self.dir).last().is_some_and(|last| *last > self.segment);
        file.seek(SeekFrom::Start(self.offset))?;
        let mut reader = BufReader::with_capacity(64 << 10, file);
        while lines.len() < READ_AHEAD_LINES {
            let Some((line, length)) = next_record(&mut reader)? else {
                return Ok((lines, is_sealed && self.advance_segment()));
            };
            self.offset += length;
            if options.matches(&line) {
                lines.push(line);
            }
        }
        Ok((lines, true))
    }

    /// Moves to the start of the next segment. Returns `false` if there is none.
    fn advance_segment(&mut self) -> bool {
        match segment_numbers(&self.dir).into_iter().find(|number| *number > self.segment) {
            Some(number) => {
                self.segment = number;
                self.offset = 0;
                true
            }
            None => false,
        }
    }
}

/// Reads the next record and its encoded size. Returns `None` at EOF or if the record is incomplete.
fn next_record(reader: &mut impl Read) -> io::Result<Option<(LogLine, u64)>> {
    let mut header = [0; HEADER_SIZE];
    if !try_read_exact(reader, &mut header)? {
        return Ok(None);
    }
    let Some((time, stream, partial, length)) = decode_header(&header) else {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "corrupt log record"));
    };
    let mut data = vec![0; length + TRAILER_SIZE];
    if !try_read_exact(reader, &mut data)? {
        return Ok(None);
    }
    data.truncate(length);
    let line = LogLine { time, stream, data: Bytes::from(data), partial };
    Ok(Some((line, (HEADER_SIZE + length + TRAILER_SIZE) as u64)))
}

/// Fills `buffer`. Returns `false` if the input ends first.
fn try_read_exact(reader: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match reader.read_exact(buffer) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

/// State for scanning backward to find the last lines of a log.
#[derive(Default)]
struct TailScan {
    /// Number of lines still to find.
    remaining: u64,
    /// Per stream, whether the earliest line found so far may start in an earlier record.
    may_start_earlier: [bool; STREAM_COUNT],
    /// Number of consecutive records that are not part of the tail.
    skipped: u32,
}

impl TailScan {
    fn is_complete(&self) -> bool {
        self.remaining == 0
            && (self.skipped > MAX_SKIPPED_RECORDS || !self.may_start_earlier.contains(&true))
    }

    /// Processes the preceding record and returns whether it is part of the tail.
    fn visit_record(&mut self, record: &LogLine, is_match: bool) -> bool {
        let may_start_earlier = &mut self.may_start_earlier[record.stream as usize];
        let included = match (is_match, record.partial) {
            (true, true) => self.remaining > 0 || *may_start_earlier,
            (true, false) => self.remaining > 0,
            (false, _) => false,
        };
        if is_match {
            *may_start_earlier = included;
            self.remaining -= u64::from(included && !record.partial);
        }
        self.skipped = if included { 0 } else { self.skipped + 1 };
        included
    }
}

/// Reads the header of the record that precedes offset `end`. Returns the record's offset and a line with an empty payload.
fn record_before(file: &mut File, end: u64) -> io::Result<Option<(u64, LogLine)>> {
    let min_size = (HEADER_SIZE + TRAILER_SIZE) as u64;
    if end < min_size {
        return Ok(None);
    }
    let mut length = [0; TRAILER_SIZE];
    file.seek(SeekFrom::Start(end - TRAILER_SIZE as u64))?;
    file.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length) as usize;
    let Some(start) =
        end.checked_sub(min_size + length as u64).filter(|_| length <= MAX_PAYLOAD_SIZE)
    else {
        return Ok(None);
    };
    let mut header = [0; HEADER_SIZE];
    file.seek(SeekFrom::Start(start))?;
    file.read_exact(&mut header)?;
    let Some((time, stream, partial, _)) = decode_header(&header) else { return Ok(None) };
    Ok(Some((start, LogLine { time, stream, data: Bytes::new(), partial })))
}

/// Watches a directory for file changes using inotify.
struct Watcher {
    fd: AsyncFd<OwnedFd>,
}

impl Watcher {
    fn new(dir: &Path) -> io::Result<Self> {
        let path = std::ffi::CString::new(dir.as_os_str().as_bytes())?;
        // SAFETY: the call takes no pointers, and the result is checked before use.
        let raw = unsafe { libc::inotify_init1(libc::IN_NONBLOCK | libc::IN_CLOEXEC) };
        if raw < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: `raw` is a newly created descriptor with no other owner.
        let fd = unsafe { OwnedFd::from_raw_fd(raw) };
        let mask = libc::IN_MODIFY | libc::IN_CREATE;
        // SAFETY: the descriptor is open, and `path` is NUL-terminated and outlives the call.
        if unsafe { libc::inotify_add_watch(fd.as_raw_fd(), path.as_ptr(), mask) } < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the owned descriptor remains open and unchanged while it is registered.
        Ok(Self { fd: unsafe { AsyncFd::register(fd)? } })
    }

    async fn changed(&self) -> io::Result<()> {
        let mut guard = self.fd.readable().await?;
        let mut events = [0_u8; 4096];
        loop {
            // SAFETY: the buffer is valid for its length; the descriptor is open.
            let bytes_read = unsafe {
                libc::read(self.fd.as_raw_fd(), events.as_mut_ptr().cast(), events.len())
            };
            if bytes_read <= 0 {
                guard.clear_ready();
                return Ok(());
            }
        }
    }
}
