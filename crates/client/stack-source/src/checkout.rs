//! The files of a commit, which a `swarmd-stack` process holds.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use swarm_build_context::wire::FileSet;
use swarm_client::build::{BuildOptions, ContextSource, ContextUpload, FileRequest};
use swarm_client::image::ImageError;
use swarm_git::limits::RESPONSE_TIMEOUT;
use swarm_git::{Process, SourceError};
use tokio::sync::{Mutex, OwnedMutexGuard, OwnedSemaphorePermit};

use crate::cache::Workspace;
use crate::protocol::{ContextHeader, ContextRequest};

/// Source of the build contexts of a commit. Dropping it deletes the files, or returns them to the
/// cache.
#[derive(Debug)]
pub struct Checkout {
    /// `None` during a transfer, and after one was abandoned.
    process: Arc<Mutex<Option<Process>>>,
    _workspace: Option<Workspace>,
    _memory: OwnedSemaphorePermit,
}

impl Checkout {
    pub(crate) fn new(
        process: Process,
        workspace: Option<Workspace>,
        memory: OwnedSemaphorePermit,
    ) -> Self {
        Self {
            process: Arc::new(Mutex::new(Some(process))),
            _workspace: workspace,
            _memory: memory,
        }
    }
}

impl ContextSource for Checkout {
    fn open<'a>(
        &'a self,
        options: &'a BuildOptions,
    ) -> BoxFuture<'a, Result<ContextUpload, ImageError>> {
        Box::pin(async move {
            // The process returns to the slot only after a complete response. If the caller gives
            // up earlier, the next request would read the remaining frames as its response.
            let mut slot = self.process.clone().lock_owned().await;
            let Some(mut process) = slot.take() else {
                let message = "an earlier upload closed the checkout".to_owned();
                return Err(ImageError::Interrupted(message));
            };

            let request = ContextRequest::List(Box::new(options.clone()));
            let ContextHeader { dockerfile, dockerfile_name } =
                process.call(&request, RESPONSE_TIMEOUT).await.map_err(to_image_error)?;
            let listing = process.read_frame(RESPONSE_TIMEOUT).await.map_err(to_image_error)?;
            *slot = Some(process);

            // The slot stays locked, because another listing would replace this one.
            let read_files = move |requested: FileSet| {
                let chunks = stream::once(Transfer::start(slot, requested))
                    .map_ok(|transfer| stream::try_unfold(transfer, Transfer::next));
                chunks.try_flatten().boxed()
            };
            Ok(ContextUpload {
                dockerfile,
                dockerfile_name,
                listing: listing.into(),
                read_files: Box::new(read_files),
            })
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

/// Files that are being read.
struct Transfer {
    process: Process,
    slot: OwnedMutexGuard<Option<Process>>,
}

impl Transfer {
    async fn start(
        mut slot: OwnedMutexGuard<Option<Process>>,
        requested: FileSet,
    ) -> io::Result<Self> {
        let mut process = slot.take().ok_or_else(|| io::Error::other("the checkout is closed"))?;
        let request = ContextRequest::Send(FileRequest::new(&requested));
        process.call::<()>(&request, RESPONSE_TIMEOUT).await.map_err(io::Error::other)?;
        Ok(Self { process, slot })
    }

    async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        let chunk = self.process.read_frame(RESPONSE_TIMEOUT).await.map_err(io::Error::other)?;
        if !chunk.is_empty() {
            return Ok(Some((chunk.into(), self)));
        }

        // An empty frame ends the files. The response after it reports whether they are complete.
        self.process.read_response::<()>(RESPONSE_TIMEOUT).await.map_err(io::Error::other)?;
        *self.slot = Some(self.process);
        Ok(None)
    }
}
