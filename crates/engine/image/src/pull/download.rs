//! Resumable blob download.
//!
//! The file is moved into the content store after its digest is verified.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::fs;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::partial_file::{PartialFile, WriteLock};
use crate::blobs::MAX_BLOB_SIZE;
use crate::error::{ImageError, IoContext, Limit, Result};
use crate::growing_file::GrowingFile;
use crate::manifest::Descriptor;
use crate::registry::retry::Retries;
use crate::registry::{BlobStream, Registry};

/// Minimum number of bytes that must arrive per [`PROGRESS_WINDOW`]. Prevents a slow registry from
/// stalling a pull indefinitely.
const MIN_PROGRESS_BYTES: u64 = 64 * 1024;
const PROGRESS_WINDOW: Duration = Duration::from_secs(60);
/// Number of bytes between progress reports.
const REPORT_INTERVAL_BYTES: u64 = 256 * 1024;
/// Maximum number of chunks queued for the writer. Each chunk is typically a few kilobytes.
const QUEUE_CAPACITY: usize = 64;

/// Download of a single blob from a registry into the content store.
pub(crate) struct Download<'a> {
    pub registry: &'a Registry,
    pub blob: &'a Descriptor,
    /// Path of the partial file.
    pub partial_path: PathBuf,
    /// Destination path in the content store.
    pub blob_path: PathBuf,
    pub lock: WriteLock,
    /// Receives the progress of the partial file.
    pub growing: GrowingFile,
}

impl Download<'_> {
    /// Downloads the blob, retrying transient errors. Calls `on_bytes` with the total number of
    /// bytes received.
    pub(crate) async fn run(&self, on_bytes: &(impl Fn(u64) + Send + Sync)) -> Result<()> {
        if self.blob.size > MAX_BLOB_SIZE {
            return Err(ImageError::LimitExceeded {
                subject: self.subject(),
                limit: Limit::Bytes(MAX_BLOB_SIZE),
            });
        }

        let tolerance = self.registry.blob_outage_tolerance();
        let mut retries = Retries::new(tolerance);
        let mut longest = self.partial_length().await;
        let mut has_restarted = false;

        loop {
            let is_resumed = self.partial_length().await > 0;
            let error = match self.attempt(on_bytes).await {
                Ok(()) => return Ok(()),
                // The partial file was corrupt or contained other content, and has been removed.
                Err(ImageError::DigestMismatch { .. }) if is_resumed && !has_restarted => {
                    has_restarted = true;
                    longest = 0;
                    continue;
                }
                Err(error @ ImageError::Registry { .. }) => error,
                Err(error) if error.is_outage() => error,
                Err(error) => return Err(error),
            };

            // Only attempts without progress count towards the limit.
            let length = self.partial_length().await;
            if length > longest + MIN_PROGRESS_BYTES {
                longest = length;
                retries = Retries::new(tolerance);
            }
            retries.wait(error).await?;
        }
    }

    /// Makes one download attempt, resuming from the partial file.
    async fn attempt(&self, on_bytes: &(impl Fn(u64) + Send + Sync)) -> Result<()> {
        let path = self.partial_path.clone();
        let limit = self.blob.size;
        let context = self.error_context();
        let lock = self.lock.clone();
        let growing = self.growing.clone();
        let open = move || PartialFile::open(&path, limit, context, lock, growing);
        let mut partial = spawn_blocking(open).await??;

        if partial.length < self.blob.size {
            let stream = self.registry.open_blob(self.blob, partial.length).await?;
            if !stream.resumed && partial.length > 0 {
                partial.clear()?;
            }
            partial = self.receive(stream, partial, on_bytes).await?;
        }

        let subject = self.subject();
        let blob = self.blob.clone();
        let target = self.blob_path.clone();
        spawn_blocking(move || partial.finish(&subject, &blob, &target)).await?
    }

    /// Appends the stream to the partial file and returns the completed file. Data received before
    /// an error is retained for the next attempt.
    async fn receive(
        &self,
        stream: BlobStream,
        partial: PartialFile,
        on_bytes: &(impl Fn(u64) + Send + Sync),
    ) -> Result<PartialFile> {
        let (sender, chunks) = mpsc::channel(QUEUE_CAPACITY);
        let length = partial.length;
        let (write_result, receive_result) = tokio::join!(
            spawn_blocking(move || partial.append(chunks)),
            self.forward_chunks(stream, length, sender, on_bytes)
        );
        let partial = write_result??;

        match receive_result {
            // The registry sent more than the blob's size, so the data is not worth resuming.
            Err(error @ ImageError::LimitExceeded { .. }) => {
                fs::remove_file(&self.partial_path).await.context(|| self.error_context())?;
                Err(error)
            }
            // A connection error is irrelevant if all bytes arrived. The digest is verified later.
            _ if partial.length >= self.blob.size => Ok(partial),
            Err(error) => Err(error),
            // The response is complete, so this is no outage that is worth waiting out.
            Ok(()) => {
                let Descriptor { digest, size, .. } = self.blob;
                let length = partial.length;
                let reason = format!("truncated to {length} of {size} bytes: blob {digest}");
                Err(self.registry.error(reason))
            }
        }
    }

    /// Forwards the stream to the writer until the stream finishes or the channel closes.
    async fn forward_chunks(
        &self,
        mut stream: BlobStream,
        mut length: u64,
        sender: mpsc::Sender<Bytes>,
        on_bytes: &(impl Fn(u64) + Send + Sync),
    ) -> Result<()> {
        let mut reported_length = length;
        let mut window_start = Instant::now();
        let mut length_at_window_start = length;
        on_bytes(reported_length);

        while let Some(bytes) =
            stream.next().await.map_err(|error| self.registry.transport_error(&error))?
        {
            length += bytes.len() as u64;
            if length > self.blob.size {
                return Err(ImageError::LimitExceeded {
                    subject: self.subject(),
                    limit: Limit::Bytes(self.blob.size),
                });
            }

            if sender.send(bytes).await.is_err() {
                // The writer reports its own error.
                return Ok(());
            }

            if length - reported_length >= REPORT_INTERVAL_BYTES || length == self.blob.size {
                reported_length = length;
                on_bytes(reported_length);
            }

            if window_start.elapsed() >= PROGRESS_WINDOW {
                if length < length_at_window_start + MIN_PROGRESS_BYTES {
                    let reason =
                        format!("transfer rate is below {MIN_PROGRESS_BYTES} bytes per minute");
                    return Err(self.registry.error(reason));
                }
                window_start = Instant::now();
                length_at_window_start = length;
            }
        }

        Ok(())
    }

    async fn partial_length(&self) -> u64 {
        fs::metadata(&self.partial_path).await.map_or(0, |meta| meta.len())
    }

    fn subject(&self) -> String {
        format!("blob {} of {}", self.blob.digest, self.registry.reference())
    }

    fn error_context(&self) -> String {
        format!("store {}", self.subject())
    }
}
