//! The files of a commit, which a `swarmd-stack` process holds.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use swarm_client::build::{BuildOptions, ContextArchive, ContextSource};
use swarm_client::image::ImageError;
use swarm_git::limits::RESPONSE_TIMEOUT;
use swarm_git::{Process, SourceError};
use tokio::sync::{Mutex, OwnedMutexGuard, OwnedSemaphorePermit};

use crate::protocol::ArchiveHeader;

/// Source of the build contexts of a commit. Dropping it deletes the files.
#[derive(Debug)]
pub struct Checkout {
    /// `None` during a transfer, and after one was abandoned.
    process: Arc<Mutex<Option<Process>>>,
    _memory: OwnedSemaphorePermit,
}

impl Checkout {
    pub(crate) fn new(process: Process, memory: OwnedSemaphorePermit) -> Self {
        Self { process: Arc::new(Mutex::new(Some(process))), _memory: memory }
    }
}

impl ContextSource for Checkout {
    fn open<'a>(
        &'a self,
        options: &'a BuildOptions,
    ) -> BoxFuture<'a, Result<ContextArchive, ImageError>> {
        Box::pin(async move {
            // The process returns to the slot only after a complete transfer. If the caller drops
            // the stream earlier, the next request would read the remaining frames as its response.
            let mut slot = self.process.clone().lock_owned().await;
            let Some(mut process) = slot.take() else {
                let message = "an earlier upload closed the checkout".to_owned();
                return Err(ImageError::Interrupted(message));
            };

            let ArchiveHeader { dockerfile, dockerfile_name } =
                process.call(options, RESPONSE_TIMEOUT).await.map_err(to_image_error)?;

            let chunks = stream::try_unfold(Transfer { process, slot }, Transfer::next).boxed();
            Ok(ContextArchive { dockerfile, dockerfile_name, chunks })
        })
    }
}

fn to_image_error(error: SourceError) -> ImageError {
    if error.is_transient() {
        ImageError::Interrupted(error.message)
    } else {
        ImageError::Failed(error.message)
    }
}

/// An archive that is being read.
struct Transfer {
    process: Process,
    slot: OwnedMutexGuard<Option<Process>>,
}

impl Transfer {
    async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        let chunk = self.process.read_frame(RESPONSE_TIMEOUT).await.map_err(io::Error::other)?;
        if !chunk.is_empty() {
            return Ok(Some((chunk.into(), self)));
        }

        // An empty frame ends the archive. The response after it reports whether it is complete.
        self.process.read_response::<()>(RESPONSE_TIMEOUT).await.map_err(io::Error::other)?;
        *self.slot = Some(self.process);
        Ok(None)
    }
}
