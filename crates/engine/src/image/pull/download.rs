//! Downloads one blob, and continues where an earlier attempt stopped.
//!
//! The file moves into the content store once its digest is verified.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::fs;
use tokio::sync::mpsc;

use super::partial_file::{PartialFile, WriteLock};
use crate::image::blobs::MAX_BLOB;
use crate::image::blocking;
use crate::image::error::{ImageError, IoContext, Result};
use crate::image::manifest::Descriptor;
use crate::image::registry::{BlobStream, Registry, retry};

/// Attempts without progress in a row after which a download fails.
const MAX_STALLED_ATTEMPTS: u32 = 4;
/// Wait after the first attempt without progress. It doubles with each further one.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
/// Bytes that a registry must send within [`PROGRESS_WINDOW`]. A registry that sends less could keep a pull waiting for ever.
const MIN_PROGRESS: u64 = 64 * 1024;
const PROGRESS_WINDOW: Duration = Duration::from_secs(60);
/// Bytes between two reports of progress.
const REPORT_INTERVAL_BYTES: u64 = 256 * 1024;
/// Pieces that wait for the disk, each as long as what came at once: some kilobytes.
const QUEUE_CAPACITY: usize = 64;

pub(super) struct Download<'a> {
    pub registry: &'a Registry,
    pub blob: &'a Descriptor,
    /// The file that holds the bytes received so far.
    pub part: PathBuf,
    /// The blob's path in the content store.
    pub path: PathBuf,
    pub lock: WriteLock,
}

impl Download<'_> {
    /// Fetches until the blob is complete. Calls `on_bytes` with the number of bytes received so far.
    pub(super) async fn run(&self, on_bytes: &(impl Fn(u64) + Send + Sync)) -> Result<()> {
        if self.blob.size > MAX_BLOB {
            return Err(ImageError::LimitExceeded { subject: self.subject(), limit: MAX_BLOB });
        }
        let mut stalled_attempts = 0;
        loop {
            let before = self.length().await;
            match self.attempt(on_bytes).await {
                Ok(()) => return Ok(()),
                // The partial file was damaged or came from other content, so the download starts again.
                Err(ImageError::DigestMismatch { .. }) if before > 0 => {
                    tracing::debug!(
                        digest = self.blob.digest,
                        "removed a partial download with a wrong digest"
                    );
                }
                Err(error) if !is_transient(&error) => return Err(error),
                Err(error) => {
                    let progressed = self.length().await > before + MIN_PROGRESS;
                    stalled_attempts = if progressed { 0 } else { stalled_attempts + 1 };
                    if stalled_attempts == MAX_STALLED_ATTEMPTS {
                        return Err(error);
                    }
                    tracing::debug!(digest = self.blob.digest, %error, "retrying a download");
                    let retry_after = match &error {
                        ImageError::Busy { retry_after, .. } => retry_after.unwrap_or_default(),
                        _ => Duration::ZERO,
                    };
                    if retry_after > retry::MAX_RETRY_AFTER {
                        return Err(error);
                    }
                    tokio::time::sleep(
                        retry_after.max(INITIAL_BACKOFF * 2_u32.pow(stalled_attempts)),
                    )
                    .await;
                }
            }
        }
    }

    async fn attempt(&self, on_bytes: &(impl Fn(u64) + Send + Sync)) -> Result<()> {
        let (path, limit, context, lock) =
            (self.part.clone(), self.blob.size, self.context(), self.lock.clone());
        let mut part = blocking(move || PartialFile::open(&path, limit, context, lock)).await?;
        if part.length < self.blob.size {
            let stream = self.registry.blob(self.blob, part.length).await?;
            if !stream.resumed && part.length > 0 {
                part.clear()?;
            }
            part = self.receive(stream, part, on_bytes).await?;
        }
        let (subject, blob, target) = (self.subject(), self.blob.clone(), self.path.clone());
        blocking(move || part.finish(&subject, &blob, &target)).await
    }

    /// Appends what comes. Gives the whole file, or else leaves what has come.
    async fn receive(
        &self,
        stream: BlobStream,
        part: PartialFile,
        on_bytes: &(impl Fn(u64) + Send + Sync),
    ) -> Result<PartialFile> {
        let (sender, chunks) = mpsc::channel(QUEUE_CAPACITY);
        let length = part.length;
        let (written, received) = tokio::join!(
            blocking(move || part.append(chunks)),
            self.forward(stream, length, sender, on_bytes)
        );
        let part = written?;
        if let Err(ImageError::LimitExceeded { .. }) = received {
            fs::remove_file(&self.part).await.context(|| self.context())?;
        }
        // All bytes may have arrived, whatever the connection's end was. The digest is verified later.
        if part.length < self.blob.size {
            let closed_early = || self.registry_error("the connection ended early".to_owned());
            return received.and_then(|()| Err(closed_early()));
        }
        match received {
            Err(error @ ImageError::LimitExceeded { .. }) => Err(error),
            _ => Ok(part),
        }
    }

    /// Passes the stream's bytes on, as far as it goes and they are taken.
    async fn forward(
        &self,
        mut stream: BlobStream,
        mut length: u64,
        sender: mpsc::Sender<Bytes>,
        on_bytes: &(impl Fn(u64) + Send + Sync),
    ) -> Result<()> {
        let mut reported = length;
        let mut window = (length, Instant::now());
        on_bytes(reported);
        loop {
            let bytes = match stream.next().await {
                Ok(None) => return Ok(()),
                Err(reason) => return Err(self.registry_error(reason)),
                Ok(Some(bytes)) => bytes,
            };
            length += bytes.len() as u64;
            if length > self.blob.size {
                return Err(ImageError::LimitExceeded {
                    subject: self.subject(),
                    limit: self.blob.size,
                });
            }
            if sender.send(bytes).await.is_err() {
                // Whoever writes says why.
                return Ok(());
            }
            if length - reported >= REPORT_INTERVAL_BYTES || length == self.blob.size {
                reported = length;
                on_bytes(reported);
            }
            if window.1.elapsed() >= PROGRESS_WINDOW {
                if length < window.0 + MIN_PROGRESS {
                    let reason = format!("it sends less than {MIN_PROGRESS} bytes a minute");
                    return Err(self.registry_error(reason));
                }
                window = (length, Instant::now());
            }
        }
    }

    async fn length(&self) -> u64 {
        fs::metadata(&self.part).await.map_or(0, |meta| meta.len())
    }

    fn subject(&self) -> String {
        format!("blob {} of {}", self.blob.digest, self.registry.reference())
    }

    fn context(&self) -> String {
        format!("store {}", self.subject())
    }

    fn registry_error(&self, reason: String) -> ImageError {
        let reference = self.registry.reference();
        let (registry, reference) = (reference.registry.clone(), reference.to_string());
        ImageError::Registry { registry, reference, reason }
    }
}

/// Whether another attempt may succeed.
fn is_transient(error: &ImageError) -> bool {
    matches!(
        error,
        ImageError::Busy { .. }
            | ImageError::Registry { .. }
            | ImageError::Timeout { .. }
            | ImageError::Unreachable { .. }
    )
}
