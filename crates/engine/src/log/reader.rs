//! Log reader with tail, search and follow support.
//!
//! Lines are delivered through a bounded channel, so a slow consumer does not affect other readers.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, watch};

use super::scan::Scan;
use super::{Batch, LogLine, LogOptions, LogSearch, WriterSettings};

/// Maximum number of lines buffered per reader. At 16 KiB per line, this uses at most 4 MiB.
const READ_AHEAD_LINES: usize = 256;
/// Interval for polling the log in follow mode when no inotify event arrives.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

type LineResult = io::Result<LogLine>;

/// The directories of a log, which moves to the archive if its task is removed during a read.
#[derive(Debug, Clone)]
pub struct Location {
    pub dir: PathBuf,
    pub archived: Option<PathBuf>,
}

impl Location {
    /// Returns the directory that has the log now. Performs blocking I/O.
    pub fn current(&self) -> &Path {
        self.archived.as_deref().filter(|dir| dir.exists()).unwrap_or(&self.dir)
    }
}

/// Spawns a reader on the current Tokio runtime. `exited` must become true after the container has
/// exited and its log is complete. Dropping the returned stream stops the reader.
pub fn read(dir: PathBuf, options: LogOptions, exited: watch::Receiver<bool>) -> Lines {
    read_matching(Location { dir, archived: None }, options, None, exited)
}

/// Like [`read`], for the lines that match `search`.
pub fn read_matching(
    location: Location,
    options: LogOptions,
    search: Option<Arc<LogSearch>>,
    exited: watch::Receiver<bool>,
) -> Lines {
    let (sender, receiver) = mpsc::channel(READ_AHEAD_LINES);
    tokio::spawn(async move {
        if let Err(error) = stream_lines(location, options, search, exited, &sender).await {
            // Ignore the error if the receiver has been dropped.
            let _ = sender.send(Err(error)).await;
        }
    });
    tokio_stream::wrappers::ReceiverStream::new(receiver)
}

/// Stream of log lines.
pub type Lines = tokio_stream::wrappers::ReceiverStream<LineResult>;

async fn stream_lines(
    location: Location,
    options: LogOptions,
    search: Option<Arc<LogSearch>>,
    mut exited: watch::Receiver<bool>,
    sender: &mpsc::Sender<LineResult>,
) -> io::Result<()> {
    let (mut scan, dirs) = open(location.clone(), options, search).await?;
    let watcher = if options.follow { watch(&dirs) } else { None };

    loop {
        // Check for exit before reading the log so that the final lines are not missed.
        let done = *exited.borrow() || !options.follow;

        loop {
            let batch;
            (scan, batch) = step(scan, location.clone()).await?;
            for line in batch.lines {
                if sender.send(Ok(line)).await.is_err() {
                    return Ok(());
                }
            }
            if !batch.has_more || sender.is_closed() {
                break;
            }
        }
        if done || scan.is_past_range {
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

/// Returns `None` if the log has to be polled, for example because no inotify watch is left.
fn watch(dirs: &[PathBuf]) -> Option<Watcher> {
    match Watcher::new(dirs) {
        Ok(watcher) => Some(watcher),
        Err(error) => {
            tracing::debug!(
                error = %swarm_disk::ErrorDisplay(&error),
                "failed to watch log; falling back to polling"
            );
            None
        }
    }
}

/// Reads on a blocking thread, which needs to own the scan.
async fn step(mut scan: Scan, location: Location) -> io::Result<(Scan, Batch)> {
    tokio::task::spawn_blocking(move || {
        let batch = scan.step(location.current())?;
        Ok((scan, batch))
    })
    .await?
}

/// Returns the scan and the directories in which the log changes.
async fn open(
    location: Location,
    options: LogOptions,
    search: Option<Arc<LogSearch>>,
) -> io::Result<(Scan, Vec<PathBuf>)> {
    tokio::task::spawn_blocking(move || {
        let scan = Scan::open(location.current(), options, search)?;

        let json_file = WriterSettings::load(&location.dir).json_file;
        let json_dir = json_file.as_deref().and_then(Path::parent).map(Path::to_owned);
        Ok((scan, json_dir.into_iter().chain([location.dir]).collect()))
    })
    .await?
}

/// Watches directories for file changes using inotify.
struct Watcher {
    fd: AsyncFd<OwnedFd>,
}

impl Watcher {
    fn new(dirs: &[PathBuf]) -> io::Result<Self> {
        // SAFETY: the call takes no pointers, and the result is checked before use.
        let raw = unsafe { libc::inotify_init1(libc::IN_NONBLOCK | libc::IN_CLOEXEC) };
        if raw < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: `raw` is a newly created descriptor with no other owner.
        let fd = unsafe { OwnedFd::from_raw_fd(raw) };

        let mask = libc::IN_MODIFY | libc::IN_CREATE;
        for dir in dirs {
            let path = std::ffi::CString::new(dir.as_os_str().as_bytes())?;
            // SAFETY: the descriptor is open, and `path` is NUL-terminated and outlives the call.
            if unsafe { libc::inotify_add_watch(fd.as_raw_fd(), path.as_ptr(), mask) } < 0 {
                return Err(io::Error::last_os_error());
            }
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
