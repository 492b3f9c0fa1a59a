//! The platform of a replica: where its files lie, which thread does the work that blocks, and when it wakes.
//!
//! Normally that is the host. When a group is simulated, it is a disk in memory: work is then done on the caller's thread and
//! takes only simulated time.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use swarm_disk::{DiskSpace, with_reserve, writable_bytes};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::backend;
use super::backend::Backend;
use super::database::LogBackend;
#[cfg(feature = "simulation")]
use super::processor::Processor;
#[cfg(feature = "simulation")]
use super::simulated::Disk;
use crate::transport::ChunkStream;

/// Chunks of a snapshot made ahead of the network.
const CHUNK_BUFFER: usize = 2;

/// The host, or what stands for it.
#[derive(Clone, Default)]
pub(crate) enum Platform {
    #[default]
    Host,
    #[cfg(feature = "simulation")]
    Simulated(Disk, Processor),
}

/// Takes a chunk; false: nobody wants more.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(Vec<u8>) -> bool;

impl Platform {
    /// Opens, or creates, the database in `dir`. Blocking.
    pub(crate) fn open_log(&self, kind: Backend, dir: &Path) -> io::Result<Arc<dyn LogBackend>> {
        match self {
            Self::Host => {
                let with_path = |e: io::Error| io::Error::other(format!("{}: {e}", dir.display()));
                std::fs::create_dir_all(dir).map_err(with_path)?;
                backend::open(kind, dir)
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(disk, _) => disk.open_log(),
        }
    }

    /// Replaces the file `name` in `dir` as a whole: what `write` writes is on disk under that name
    /// when it returns, or what was there before still is. On a full disk `write` is called again with a
    /// part of the reserve. Blocking.
    pub(crate) fn replace(
        &self,
        dir: &Path,
        name: &str,
        mut write: impl FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        match self {
            Self::Host => {
                let path = dir.join(name);
                let mut fill = |file: &mut File| {
                    let mut file = BufWriter::new(file);
                    write(&mut file)?;
                    file.flush()
                };
                let result =
                    with_reserve(dir, || swarm_disk::write_atomic_with(&path, 0o600, &mut fill));
                result.map(drop).map_err(|e| with_path(&path, e))
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(disk, _) => disk.replace(name, write),
        }
    }

    /// What the disk of `dir` has left.
    pub(crate) fn disk_space(&self, dir: &Path) -> io::Result<DiskSpace> {
        match self {
            Self::Host => DiskSpace::measure(dir),
            #[cfg(feature = "simulation")]
            Self::Simulated(disk, _) => Ok(disk.disk_space()),
        }
    }

    /// Bytes that a snapshot in `dir` may have.
    pub(crate) fn writable_bytes(&self, dir: &Path) -> io::Result<u64> {
        match self {
            Self::Host => writable_bytes(dir),
            #[cfg(feature = "simulation")]
            Self::Simulated(disk, _) => Ok(disk.disk_space().free),
        }
    }

    /// Opens a file; `None` if there is none. Blocking.
    pub(crate) fn read(&self, path: &Path) -> io::Result<Option<Box<dyn Read>>> {
        match self {
            Self::Host => match File::open(path) {
                Ok(file) => Ok(Some(Box::new(BufReader::new(file)))),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(with_path(path, error)),
            },
            #[cfg(feature = "simulation")]
            Self::Simulated(disk, _) => disk.read(path),
        }
    }

    /// Sleeps for this time, and wakes as soon as there is a processor.
    pub(crate) async fn sleep(&self, duration: Duration) {
        let delay = match self {
            Self::Host => Duration::ZERO,
            #[cfg(feature = "simulation")]
            Self::Simulated(_, processor) => processor.wakeup_delay(),
        };
        tokio::time::sleep(duration + delay).await;
    }

    /// Does work that blocks. An error: it panicked, or the power failed meanwhile.
    pub(crate) async fn blocking<T: Send + 'static>(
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

    /// A stream of what `make`, which blocks, puts out.
    pub(crate) fn stream(&self, produce: impl FnOnce(Sink<'_>) + Send + 'static) -> ChunkStream {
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
