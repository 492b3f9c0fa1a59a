//! Reads a log from its beginning or from a number of lines before its end, and follows it while the container runs.
//!
//! The lines go through a bounded channel, so a slow reader delays only itself.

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
    HEADER_SIZE, LogLine, LogOptions, MAX_DATA, TRAILER_SIZE, decode_header, segment_path, segments,
};

/// Lines that are read ahead of a slow reader. A line has at most 16 KiB, so these are at most 4 MiB.
const READ_AHEAD_LINES: usize = 256;
/// A follower checks for new lines after this time, even if the kernel has reported no change.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The number of streams in a log, including the engine's own.
const STREAM_COUNT: usize = 3;
/// After this number of records of other lines, the search for earlier parts of a long line ends. Parts of a line are close
/// together.
const MAX_SKIPPED_RECORDS: u32 = 64;

type Line = io::Result<LogLine>;

/// Starts to read on the current tokio runtime. `ended` becomes true once the container has ended and its log is complete.
/// Dropping the result ends the reading.
pub fn read(dir: PathBuf, options: LogOptions, exited: watch::Receiver<bool>) -> Lines {
    let (sender, receiver) = mpsc::channel(READ_AHEAD_LINES);
    tokio::spawn(async move {
        if let Err(error) = pump(dir, options, exited, &sender).await {
            // Without a receiver, the error matters to nobody.
            let _ = sender.send(Err(error)).await;
        }
    });
    tokio_stream::wrappers::ReceiverStream::new(receiver)
}

/// The lines of one reader.
pub type Lines = tokio_stream::wrappers::ReceiverStream<Line>;

async fn pump(
    dir: PathBuf,
    options: LogOptions,
    mut exited: watch::Receiver<bool>,
    sender: &mpsc::Sender<Line>,
) -> io::Result<()> {
    let watcher = options.follow.then(|| Watcher::new(&dir)).transpose().unwrap_or_else(|error| {
        // The node may have no inotify watches left. New lines are then found at the next check.
        tracing::debug!(
            error = %swarm_disk::ErrorDisplay(&error),
            "could not watch a log, checking it at intervals"
        );
        None
    });
    let mut cursor = start(&dir, &options).await?;
    loop {
        // This must be read before the log, so that the last lines are not missed.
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
            // An error means that the container was removed.
            result = exited.wait_for(|exited| *exited) => if result.is_err() { return Ok(()) },
            () = sender.closed() => return Ok(()),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

async fn start(dir: &Path, options: &LogOptions) -> io::Result<Cursor> {
    let dir = dir.to_owned();
    let options = *options;
    tokio::task::spawn_blocking(move || match options.tail {
        Some(lines) => Cursor::before_end(dir, lines, &options),
        None => Ok(Cursor::oldest(dir)),
    })
    .await
    .map_err(io::Error::other)?
}

/// A position in the log.
pub(super) struct Cursor {
    dir: PathBuf,
    number: u64,
    offset: u64,
}

impl Cursor {
    pub(super) fn oldest(dir: PathBuf) -> Self {
        let number = segments(&dir).first().copied().unwrap_or(1);
        Self { dir, number, offset: 0 }
    }

    /// The position of the last `lines` lines that match the options.
    pub(super) fn before_end(dir: PathBuf, lines: u64, options: &LogOptions) -> io::Result<Self> {
        let numbers = segments(&dir);
        let mut position = (numbers.last().copied().unwrap_or(1), 0);
        let mut tail = Tail { remaining: lines, ..Tail::default() };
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
                if tail.include(&record, options.matches(&record)) {
                    position = (*number, start);
                }
            }
            if tail.is_complete() {
                break;
            }
        }
        Ok(Self { dir, number: position.0, offset: position.1 })
    }

    /// Reads the next lines, at most as many as the channel holds. The flag tells whether more may be available now.
    pub(super) fn read_batch(&mut self, options: &LogOptions) -> io::Result<(Vec<LogLine>, bool)> {
        let mut lines = Vec::new();
        let mut file = match File::open(segment_path(&self.dir, self.number)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok((lines, self.next_segment()));
            }
            Err(error) => return Err(error),
        };
        // Asked before reading: a segment with a successor is never written again.
        let finished = segments(&self.dir).last().is_some_and(|last| *last > self.number);
        file.seek(SeekFrom::Start(self.offset))?;
        let mut reader = BufReader::with_capacity(64 << 10, file);
        while lines.len() < READ_AHEAD_LINES {
            let Some((line, length)) = next_record(&mut reader)? else {
                return Ok((lines, finished && self.next_segment()));
            };
            self.offset += length;
            if options.matches(&line) {
                lines.push(line);
            }
        }
        Ok((lines, true))
    }

    fn next_segment(&mut self) -> bool {
        match segments(&self.dir).into_iter().find(|number| *number > self.number) {
            Some(number) => {
                self.number = number;
                self.offset = 0;
                true
            }
            None => false,
        }
    }
}

/// The next whole record and its length in the file; None at the end or at an unfinished one.
fn next_record(reader: &mut impl Read) -> io::Result<Option<(LogLine, u64)>> {
    let mut header = [0; HEADER_SIZE];
    if !fill(reader, &mut header)? {
        return Ok(None);
    }
    let Some((time, stream, partial, length)) = decode_header(&header) else {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "log record is damaged"));
    };
    let mut data = vec![0; length + TRAILER_SIZE];
    if !fill(reader, &mut data)? {
        return Ok(None);
    }
    data.truncate(length);
    let line = LogLine { time, stream, data: Bytes::from(data), partial };
    Ok(Some((line, (HEADER_SIZE + length + TRAILER_SIZE) as u64)))
}

fn fill(reader: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match reader.read_exact(buffer) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

/// Finds the last lines of a log, beginning at its end.
#[derive(Default)]
struct Tail {
    /// The number of lines that are still to be found.
    remaining: u64,
    /// For each stream, whether its earliest line so far may have begun in an earlier record.
    is_open: [bool; STREAM_COUNT],
    /// The number of records in a row that belong to none of the lines.
    skipped: u32,
}

impl Tail {
    fn is_complete(&self) -> bool {
        self.remaining == 0 && (self.skipped > MAX_SKIPPED_RECORDS || !self.is_open.contains(&true))
    }

    /// Takes the next earlier record, and returns whether it belongs to one of the lines.
    fn include(&mut self, record: &LogLine, is_match: bool) -> bool {
        let is_open = &mut self.is_open[record.stream as usize];
        let included = match (is_match, record.partial) {
            (true, true) => self.remaining > 0 || *is_open,
            (true, false) => self.remaining > 0,
            (false, _) => false,
        };
        if is_match {
            *is_open = included;
            self.remaining -= u64::from(included && !record.partial);
        }
        self.skipped = if included { 0 } else { self.skipped + 1 };
        included
    }
}

/// Reads the record that ends at `end` without its data. Returns it with its position.
fn record_before(file: &mut File, end: u64) -> io::Result<Option<(u64, LogLine)>> {
    let min_size = (HEADER_SIZE + TRAILER_SIZE) as u64;
    if end < min_size {
        return Ok(None);
    }
    let mut length = [0; TRAILER_SIZE];
    file.seek(SeekFrom::Start(end - TRAILER_SIZE as u64))?;
    file.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length) as usize;
    let Some(start) = end.checked_sub(min_size + length as u64).filter(|_| length <= MAX_DATA)
    else {
        return Ok(None);
    };
    let mut header = [0; HEADER_SIZE];
    file.seek(SeekFrom::Start(start))?;
    file.read_exact(&mut header)?;
    let Some((time, stream, partial, _)) = decode_header(&header) else { return Ok(None) };
    Ok(Some((start, LogLine { time, stream, data: Bytes::new(), partial })))
}

/// Reports changes of a folder's files with inotify.
struct Watcher {
    fd: AsyncFd<OwnedFd>,
}

impl Watcher {
    fn new(dir: &Path) -> io::Result<Self> {
        let path = std::ffi::CString::new(dir.as_os_str().as_bytes())?;
        // SAFETY: plain flags; the result is checked before it is owned.
        let raw = unsafe { libc::inotify_init1(libc::IN_NONBLOCK | libc::IN_CLOEXEC) };
        if raw < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: raw is a fresh descriptor nobody else owns.
        let fd = unsafe { OwnedFd::from_raw_fd(raw) };
        let mask = libc::IN_MODIFY | libc::IN_CREATE;
        // SAFETY: the descriptor is open and the path is a terminated string that outlives it.
        if unsafe { libc::inotify_add_watch(fd.as_raw_fd(), path.as_ptr(), mask) } < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the owned descriptor stays the same one and open for as long as it is registered.
        Ok(Self { fd: unsafe { AsyncFd::register(fd)? } })
    }

    async fn changed(&self) -> io::Result<()> {
        let mut guard = self.fd.readable().await?;
        let mut events = [0_u8; 4096];
        loop {
            // SAFETY: the buffer is valid for its length; the descriptor is open.
            let read = unsafe {
                libc::read(self.fd.as_raw_fd(), events.as_mut_ptr().cast(), events.len())
            };
            if read <= 0 {
                guard.clear_ready();
                return Ok(());
            }
        }
    }
}
