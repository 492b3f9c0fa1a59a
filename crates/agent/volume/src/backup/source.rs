//! The files of a volume as input for a backup.
//!
//! A volume with a dump is in use during its backup. A file that is deleted before it is opened is
//! not part of the snapshot, and a file that grows is stored with the size that it had when it was
//! opened. Any other error fails the job.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Take};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rustic_core::{ReadSource, ReadSourceEntry, RusticResult};

use super::backend::Backend;
use super::change_time::ChangeTimes;
use super::error::{Result, file_error};
use super::node;
use super::progress::Progress;
use crate::control::Control;

/// Maximum size of the read buffer of a file, in bytes. The chunker reads 4 KiB at a time.
const READ_BUFFER_SIZE: u64 = 128 << 10;

/// A directory to back up. Clones share the same state.
#[derive(Clone)]
pub struct Source(Arc<State>);

struct State {
    root: PathBuf,
    backend: Arc<Backend>,
    change_times: ChangeTimes,
    total_bytes: u64,
    progress: Progress,
    entry_count: AtomicU64,
}

impl Source {
    /// Measures the directory. `origin` is set if it is a clone. Later errors are recorded in
    /// `backend`.
    pub fn new(
        root: &Path,
        origin: Option<PathBuf>,
        backend: Arc<Backend>,
        control: &Control,
    ) -> Result<Self> {
        let change_times =
            ChangeTimes::new(root, origin).map_err(|error| file_error("read", root, error))?;

        let mut total_bytes = 0u64;
        for entry in Walk(vec![root.to_owned()]) {
            let (_, stat) = entry?;
            if stat.is_file() {
                total_bytes = total_bytes.saturating_add(stat.len());
            }
        }

        Ok(Self(Arc::new(State {
            root: root.to_owned(),
            backend,
            change_times,
            total_bytes,
            progress: Progress::new(control, total_bytes),
            entry_count: AtomicU64::new(0),
        })))
    }

    /// Returns the size of the files before the backup started.
    pub fn total_bytes(&self) -> u64 {
        self.0.total_bytes
    }

    /// Returns the number of entries that were passed to the library, including the root.
    pub fn entry_count(&self) -> u64 {
        self.0.entry_count.load(Ordering::Relaxed)
    }

    fn open(&self, path: &Path, mut stat: fs::Metadata) -> io::Result<ReadSourceEntry<Reader>> {
        let mut open = None;
        if stat.is_file() {
            // The file may have been replaced with a link or a FIFO.
            let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
            let file = File::options().read(true).custom_flags(flags).open(path)?;
            stat = file.metadata()?;

            let contents =
                Contents { file: file.take(stat.len()), path: path.into(), source: self.clone() };
            let buffer_size = stat.len().min(READ_BUFFER_SIZE) as usize;
            open = Some(BufReader::with_capacity(buffer_size, contents));
        }

        let mut node = node::read(path, &stat)?;
        if stat.is_file() {
            self.0.change_times.apply(path, &stat, &mut node);
        }
        self.0.entry_count.fetch_add(1, Ordering::Relaxed);
        Ok(ReadSourceEntry { path: path.to_owned(), node, open })
    }
}

impl ReadSource for Source {
    type Open = Reader;
    type Iter = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<Reader>>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let source = self.clone();
        let backend = self.0.backend.clone();

        // The library would continue after an error, so the walk itself ends at the first one.
        let walk = Walk(vec![self.0.root.clone()]).take_while(move |_| backend.failure().is_none());
        Box::new(walk.filter_map(move |entry| {
            let opened =
                entry.and_then(|(path, stat)| unless_deleted(&path, source.open(&path, stat)));
            match opened {
                Ok(Some(entry)) => Some(Ok(entry)),
                Ok(None) => None,
                Err(error) => Some(Err(source.0.backend.fail(error))),
            }
        }))
    }
}

type Reader = BufReader<Contents>;

/// Reader that returns exactly the size recorded in the file's node, or fails the job.
pub struct Contents {
    file: Take<File>,
    path: PathBuf,
    source: Source,
}

impl Read for Contents {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let state = &self.source.0;
        let error = match self.file.read(buffer) {
            Ok(0) if self.file.limit() > 0 && !buffer.is_empty() => {
                io::Error::other("the file was truncated during the backup")
            }
            Ok(length) => {
                state.progress.add(length);
                return Ok(length);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Err(error),
            Err(error) => error,
        };
        Err(io::Error::other(state.backend.fail(file_error("read", &self.path, error))))
    }
}

/// Depth-first traversal in the order of a snapshot. Contains the paths that remain, in reverse
/// order.
pub(super) struct Walk(pub Vec<PathBuf>);

impl Walk {
    /// Returns the metadata of `path`, and queues its children if it is a directory.
    fn visit(&mut self, path: &Path) -> io::Result<fs::Metadata> {
        let stat = fs::symlink_metadata(path)?;
        if stat.is_dir() {
            let mut names = Vec::new();
            for entry in fs::read_dir(path)? {
                names.push(entry?.file_name());
            }

            names.sort_unstable();
            names.dedup();
            self.0.extend(names.into_iter().rev().map(|name| path.join(name)));
        }
        Ok(stat)
    }
}

impl Iterator for Walk {
    type Item = Result<(PathBuf, fs::Metadata)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let path = self.0.pop()?;
            match unless_deleted(&path, self.visit(&path)) {
                Ok(Some(stat)) => return Some(Ok((path, stat))),
                Ok(None) => {}
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

/// Converts an error of reading `path`, and maps a deleted file to `None`.
pub(super) fn unless_deleted<T>(path: &Path, result: io::Result<T>) -> Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file_error("read", path, error)),
    }
}
