//! Output buffer for slow readers. Data is held in memory up to a limit and then spills to an
//! anonymous temporary file.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustix::fs::{FallocateFlags, fallocate};
use swarm_disk::Level;
use tokio::sync::{Mutex, Notify};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::log::LogStream;

/// Maximum number of bytes buffered in memory before spilling to disk.
const MAX_MEMORY: usize = 1 << 20;
/// Maximum time that the writer waits for memory to become available before it spills to disk. An
/// active reader frees memory much sooner, and so applies backpressure to the writer.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_millis(10);
/// Size of the header before each chunk in the file: the stream ID and the length.
const HEADER_LEN: usize = 5;
/// Default maximum backlog in bytes. A reader that exceeds it is disconnected so that it cannot
/// fill the disk.
const MAX_BACKLOG: u64 = 1 << 30;
/// Number of consumed bytes after which their disk space is released.
const PUNCH_HOLE_SIZE: u64 = 16 << 20;

/// A chunk of output from one stream.
type Chunk = (LogStream, Bytes);

/// A single-producer, single-consumer output queue.
pub struct Spool {
    /// Maximum number of unread bytes on disk.
    max_backlog: u64,
    queue: Mutex<Queue>,
    /// Notified when a chunk is added or the spool is closed.
    changed: Notify,
    /// Notified when the reader consumes a chunk.
    consumed: Notify,
}

#[derive(Default)]
struct Queue {
    in_memory: VecDeque<Chunk>,
    memory_bytes: usize,
    /// Chunks that follow the chunks in memory.
    overflow: Option<OverflowFile>,
    is_closed: bool,
}

struct OverflowFile {
    file: Arc<File>,
    read_offset: u64,
    write_offset: u64,
    /// Offset up to which disk space has been released.
    punched_offset: u64,
}

impl Default for Spool {
    fn default() -> Self {
        Self {
            max_backlog: MAX_BACKLOG,
            queue: Mutex::default(),
            changed: Notify::new(),
            consumed: Notify::new(),
        }
    }
}

impl Spool {
    /// Creates a spool that accepts chunks until the disk pressure is critical.
    pub fn limited_by_disk_space() -> Self {
        Self { max_backlog: u64::MAX, ..Self::default() }
    }

    /// Appends a chunk, creating the overflow file in `dir` if necessary. If the chunk cannot be
    /// stored, closes the spool instead of blocking the writer and returns `false`. The reader
    /// still receives all earlier chunks.
    pub async fn push(&self, dir: &Path, stream: LogStream, bytes: Bytes) -> bool {
        // On timeout, the chunk spills to disk.
        let _ = timeout(BACKPRESSURE_TIMEOUT, self.wait_for_capacity(bytes.len())).await;
        let result = self.try_push(dir, stream, &bytes).await;
        if let Err(error) = &result {
            tracing::warn!(%error,
                "disconnecting attached client that is too slow to read container output");
            self.close().await;
        }
        result.is_ok()
    }

    /// Waits for space in memory, unless chunks are already spilling to disk.
    pub async fn wait_for_capacity(&self, length: usize) {
        loop {
            let queue = self.queue.lock().await;
            if queue.overflow.is_some() || queue.has_capacity(length) {
                return;
            }
            drop(queue);
            self.consumed.notified().await;
        }
    }

    /// Appends a chunk without waiting for the reader. Fails if it cannot be stored in `dir`.
    pub async fn try_push(&self, dir: &Path, stream: LogStream, bytes: &Bytes) -> io::Result<()> {
        let mut queue = self.queue.lock().await;
        if queue.overflow.is_none() && queue.has_capacity(bytes.len()) {
            queue.memory_bytes += bytes.len();
            queue.in_memory.push_back((stream, bytes.clone()));
            self.changed.notify_one();
            return Ok(());
        }

        if queue.overflow.is_none() {
            let dir = dir.to_owned();
            let file = spawn_blocking(move || tempfile::tempfile_in(dir)).await??;
            queue.overflow = Some(OverflowFile {
                file: Arc::new(file),
                read_offset: 0,
                write_offset: 0,
                punched_offset: 0,
            });
        }
        let Some(overflow) = &mut queue.overflow else { return Ok(()) };
        if overflow.write_offset - overflow.read_offset > self.max_backlog {
            let message = format!("unread output exceeds {} bytes", self.max_backlog);
            return Err(io::Error::other(message));
        }

        overflow.append(dir, stream, bytes).await?;
        self.changed.notify_one();
        Ok(())
    }

    /// Marks the end of the output.
    pub async fn close(&self) {
        self.queue.lock().await.is_closed = true;
        self.changed.notify_one();
    }

    /// Like [`Self::try_next`], but treats an error as the end of the output.
    pub async fn next(&self) -> Option<Chunk> {
        self.try_next().await.ok().flatten()
    }

    /// Waits for the next chunk. Returns `None` after the last chunk. Fails if chunks were lost
    /// because they could not be read from disk.
    pub async fn try_next(&self) -> io::Result<Option<Chunk>> {
        loop {
            {
                let mut queue = self.queue.lock().await;
                if let Some(chunk) = queue.pop().await {
                    self.consumed.notify_one();
                    return chunk.map(Some);
                }
                if queue.is_closed {
                    return Ok(None);
                }
            }
            self.changed.notified().await;
        }
    }
}

impl Queue {
    /// Returns whether `length` more bytes fit in memory. An oversized chunk fits if the queue is
    /// empty.
    fn has_capacity(&self, length: usize) -> bool {
        self.memory_bytes + length <= MAX_MEMORY.max(length)
    }

    async fn pop(&mut self) -> Option<io::Result<Chunk>> {
        if let Some(chunk) = self.in_memory.pop_front() {
            self.memory_bytes -= chunk.1.len();
            return Some(Ok(chunk));
        }

        let overflow = self.overflow.as_mut()?;
        let chunk = overflow.read_chunk().await;
        if overflow.read_offset == overflow.write_offset || chunk.is_err() {
            self.overflow = None;
        } else if overflow.read_offset - overflow.punched_offset >= PUNCH_HOLE_SIZE {
            overflow.release_consumed_space().await;
        }
        Some(chunk)
    }
}

impl OverflowFile {
    /// Appends a chunk, unless the filesystem of `dir` is almost full.
    async fn append(&mut self, dir: &Path, stream: LogStream, bytes: &Bytes) -> io::Result<()> {
        let mut record = Vec::with_capacity(HEADER_LEN + bytes.len());
        record.push(stream as u8);
        record.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
        record.extend_from_slice(bytes);
        let length = record.len() as u64;

        let file = self.file.clone();
        let offset = self.write_offset;
        let dir = dir.to_owned();
        spawn_blocking(move || {
            swarm_disk::check_space(&dir, Level::Critical).map_err(io::Error::other)?;
            file.write_all_at(&record, offset)
        })
        .await??;

        self.write_offset += length;
        Ok(())
    }

    async fn read_chunk(&mut self) -> io::Result<Chunk> {
        let file = self.file.clone();
        let offset = self.read_offset;
        let (stream, bytes) = spawn_blocking(move || read_chunk_at(&file, offset)).await??;

        self.read_offset += (HEADER_LEN + bytes.len()) as u64;
        Ok((stream, bytes))
    }

    async fn release_consumed_space(&mut self) {
        let file = self.file.clone();
        let start = self.punched_offset;
        let length = self.read_offset - start;
        self.punched_offset = self.read_offset;

        // If the filesystem cannot punch holes, the space is released when the file is closed.
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let _ = spawn_blocking(move || fallocate(&*file, flags, start, length)).await;
    }
}

fn read_chunk_at(file: &File, offset: u64) -> io::Result<Chunk> {
    let mut header = [0; HEADER_LEN];
    file.read_exact_at(&mut header, offset)?;
    let [stream_id, length @ ..] = header;

    let mut bytes = vec![0; u32::from_le_bytes(length) as usize];
    file.read_exact_at(&mut bytes, offset + HEADER_LEN as u64)?;

    let is_stderr = stream_id == LogStream::Stderr as u8;
    let stream = if is_stderr { LogStream::Stderr } else { LogStream::Stdout };
    Ok((stream, Bytes::from(bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn late_reader_receives_all_chunks_in_order() {
        let (dir, spool) = (tempfile::tempdir().unwrap(), Spool::default());
        let chunk = |n: u8| Bytes::from(vec![n; MAX_MEMORY / 4]);
        for n in 0..12 {
            let stream = if n % 2 == 0 { LogStream::Stdout } else { LogStream::Stderr };
            assert!(spool.push(dir.path(), stream, chunk(n)).await);
        }
        assert!(spool.queue.lock().await.overflow.is_some());
        for n in 0..12 {
            let (stream, bytes) = spool.next().await.unwrap();
            assert_eq!((stream == LogStream::Stderr, bytes), (n % 2 == 1, chunk(n)));
        }
        assert!(
            spool.queue.lock().await.overflow.is_none(),
            "spool should return to memory buffering"
        );
        assert!(spool.push(dir.path(), LogStream::Stdout, chunk(99)).await);
        spool.close().await;
        assert_eq!((spool.next().await.unwrap().1, spool.next().await), (chunk(99), None));
    }

    #[tokio::test]
    async fn spill_failure_preserves_earlier_chunks() {
        let (dir, spool) = (tempfile::tempdir().unwrap(), Spool::default());
        let chunk = Bytes::from(vec![1; MAX_MEMORY]);
        assert!(spool.push(dir.path(), LogStream::Stdout, chunk.clone()).await);
        let missing = dir.path().join("missing");
        assert!(!spool.push(&missing, LogStream::Stdout, chunk.clone()).await);
        assert_eq!((spool.next().await.unwrap().1, spool.next().await), (chunk, None));
    }
}
