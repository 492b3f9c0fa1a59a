//! Platform abstraction for a replica's file I/O, blocking work and timers.
//!
//! Production uses the host. Simulations use an in-memory disk, run blocking work on the calling
//! thread and consume only simulated time.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use swarm_disk::{DiskSpace, with_reserved_space, writable_bytes};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::backend;
use super::backend::Backend;
use super::database::LogBackend;
#[cfg(feature = "simulation")]
use super::processor::SimulatedCpu;
#[cfg(feature = "simulation")]
use super::simulated::SimulatedDisk;
use crate::transport::ChunkStream;

/// Number of snapshot chunks buffered ahead of the network.
const CHUNK_BUFFER: usize = 2;
/// Permissions of the files that a replica writes.
const OWNER_ONLY_MODE: u32 = 0o600;

/// The real host or a simulated disk and CPU.
#[derive(Clone, Default)]
pub(crate) enum Platform {
    #[default]
    Host,
    #[cfg(feature = "simulation")]
    Simulated(SimulatedDisk, SimulatedCpu),
}

/// Callback that consumes a chunk. Returns `false` if the receiver is closed.
pub(crate) type ChunkSink<'a> = &'a mut dyn FnMut(Vec<u8>) -> bool;

impl Platform {
    /// Opens or creates the database in `dir`. Blocking.
    pub(crate) fn open_log(&self, kind: Backend, dir: &Path) -> io::Result<Arc<dyn LogBackend>> {
        match self {
            Self::Host => {
                std::fs::create_dir_all(dir)
                    .map_err(|e| io::Error::other(format!("{}: {e}", dir.display())))?;
                backend::open(kind, dir)
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(disk, _) => disk.open_log(),
        }
    }

    /// Atomically and durably replaces the file `name` in `dir` with the output of `write`. If the
    /// disk is full, releases reserved space and calls `write` again. Blocking.
    pub(crate) fn replace_file(
        &self,
        dir: &Path,
        name: &str,
        mut write: impl FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        match self {
            Self::Host => {
                let path = dir.join(name);
                let result = with_reserved_space(dir, || {
                    swarm_disk::write_atomic_with(&path, OWNER_ONLY_MODE, |file: &mut File| {
                        let mut file = BufWriter::new(file);
                        write(&mut file)?;
                        file.flush()
                    })
                });
                result.map(drop).map_err(|e| with_path(&path, e))
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(disk, _) => disk.replace_file(name, write),
        }
    }

    /// Returns the disk space of the filesystem that contains `dir`.
    pub(crate) fn disk_space(&self, dir: &Path) -> io::Result<DiskSpace> {
        match self {
            Self::Host => DiskSpace::measure(dir),
            #[cfg(feature = "simulation")]
            Self::Simulated(disk, _) => Ok(disk.disk_space()),
        }
    }

    /// Returns the number of bytes available for a snapshot in `dir`.
    pub(crate) fn writable_bytes(&self, dir: &Path) -> io::Result<u64> {
        match self {
            Self::Host => writable_bytes(dir),
            #[cfg(feature = "simulation")]
            Self::Simulated(disk, _) => Ok(disk.disk_space().free_bytes),
        }
    }

    /// Opens a file for reading, or returns `None` if it does not exist. Blocking.
    pub(crate) fn open_file(&self, path: &Path) -> io::Result<Option<Box<dyn Read>>> {
        match self {
            Self::Host => match File::open(path) {
                Ok(file) => Ok(Some(Box::new(BufReader::new(file)))),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(with_path(path, error)),
            },
            #[cfg(feature = "simulation")]
            Self::Simulated(disk, _) => disk.open_file(path),
        }
    }

    /// Sleeps for `duration` plus any simulated scheduling delay.
    pub(crate) async fn sleep(&self, duration: Duration) {
        let delay = match self {
            Self::Host => Duration::ZERO,
            #[cfg(feature = "simulation")]
            Self::Simulated(_, processor) => processor.wakeup_delay(),
        };
        tokio::time::sleep(duration + delay).await;
    }

    /// Runs blocking work. Fails if the work panics or a simulated power loss occurs.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Self::Host => tokio::task::spawn_blocking(work).await.map_err(io::Error::other),
            #[cfg(feature = "simulation")]
            Self::Simulated(disk, _) => {
                let result = work();
                disk.persist().await.map(|()| result)
            }
        }
    }

    /// Runs the blocking function `produce` and returns its chunks as a stream.
    pub(crate) fn stream_chunks(
        &self,
        produce: impl FnOnce(ChunkSink<'_>) + Send + 'static,
    ) -> ChunkStream {
        match self {
            Self::Host => {
                let (chunks, stream) = mpsc::channel(CHUNK_BUFFER);
                tokio::task::spawn_blocking(move || {
                    produce(&mut |chunk| chunks.blocking_send(Ok(chunk)).is_ok());
                });
                Box::pin(ReceiverStream::new(stream))
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(..) => {
                let mut chunks = Vec::new();
                produce(&mut |chunk| {
                    chunks.push(Ok(chunk));
                    true
                });
                Box::pin(tokio_stream::iter(chunks))
            }
        }
    }
}

pub(crate) fn with_path(path: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
