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
            let mut slot = self.process.clone().lock_owned().await;
            let closed =
                || ImageError::Interrupted("an earlier upload closed the checkout".to_owned());
            let mut process = slot.take().ok_or_else(closed)?;
            let header = process.call(options, RESPONSE_TIMEOUT).await;
            let ArchiveHeader { dockerfile, dockerfile_name } =
                header.map_err(|error: SourceError| match error.is_transient() {
                    true => ImageError::Interrupted(error.message),
                    false => ImageError::Failed(error.message),
                })?;
            let chunks = stream::try_unfold(Transfer { process, slot }, Transfer::next).boxed();
            Ok(ContextArchive { dockerfile, dockerfile_name, chunks })
        })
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
        self.process.read_response::<()>(RESPONSE_TIMEOUT).await.map_err(io::Error::other)?;
        *self.slot = Some(self.process);
        Ok(None)
    }
}
