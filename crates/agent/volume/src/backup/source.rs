//! The files of a volume as input for a backup.
//!
//! A volume with a dump is in use during its backup. A file that is deleted before it is opened is not part of the snapshot,
//! and a file that grows is stored with the size that it had when it was opened. Any other error fails the job.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Take};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rustic_core::{ReadSource, ReadSourceEntry, RusticResult};

use super::backend::Backend;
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
    progress: Progress,
    entry_count: AtomicU64,
}

impl Source {
    /// Measures the directory. Later errors are recorded in `backend`.
    pub fn new(root: &Path, backend: Arc<Backend>, control: &Control) -> Result<Self> {
        let mut total_bytes = 0u64;
        for entry in Walk(vec![root.to_owned()]) {
            let (_, stat) = entry?;
            total_bytes = total_bytes.saturating_add(if stat.is_file() { stat.len() } else { 0 });
        }
        let (progress, entry_count) = (Progress::new(control, total_bytes), AtomicU64::new(0));
        Ok(Self(Arc::new(State { root: root.to_owned(), backend, progress, entry_count })))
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
            open =
                Some(BufReader::with_capacity(stat.len().min(READ_BUFFER_SIZE) as usize, contents));
        }
        let node = node::read(path, &stat)?;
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
        let (source, backend) = (self.clone(), self.0.backend.clone());
        let walk = Walk(vec![self.0.root.clone()]).take_while(move |_| backend.failure().is_none());
        Box::new(walk.filter_map(move |entry| {
            let entry =
                entry.and_then(|(path, stat)| unless_deleted(&path, source.open(&path, stat)));
            entry.map_err(|error| source.0.backend.fail(error)).transpose()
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

/// Depth-first traversal in the order of a snapshot. Contains the paths that remain, in reverse order.
struct Walk(Vec<PathBuf>);

impl Walk {
    fn visit(&mut self, path: &Path) -> io::Result<fs::Metadata> {
        let stat = fs::symlink_metadata(path)?;
        if stat.is_dir() {
            let names = fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.file_name()));
            let mut names = names.collect::<io::Result<Vec<_>>>()?;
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
            if let Some(result) = unless_deleted(&path, self.visit(&path)).transpose() {
                return Some(result.map(|stat| (path, stat)));
            }
        }
    }
}

fn unless_deleted<T>(path: &Path, result: io::Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(|error| file_error("read", path, error)),
    }
}
