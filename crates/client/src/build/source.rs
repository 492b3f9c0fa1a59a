//! Sources of build contexts.

use std::io;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;

use super::context::BuildContext;
use super::options::BuildOptions;
use crate::image::ImageError;

/// A build context that is being archived.
pub struct ContextArchive {
    /// Dockerfile contents.
    pub dockerfile: String,
    /// Name of the Dockerfile in the archive.
    pub dockerfile_name: String,
    /// The tar archive.
    pub chunks: BoxStream<'static, io::Result<Bytes>>,
}

/// The place from which build contexts are read.
pub trait ContextSource: Send + Sync {
    /// Starts to archive the context of a build.
    fn open<'a>(
        &'a self,
        options: &'a BuildOptions,
    ) -> BoxFuture<'a, Result<ContextArchive, ImageError>>;
}

/// Reads contexts from the filesystem of this process.
#[derive(Debug, Clone, Copy)]
pub struct LocalContexts;

impl ContextSource for LocalContexts {
    fn open<'a>(
        &'a self,
        options: &'a BuildOptions,
    ) -> BoxFuture<'a, Result<ContextArchive, ImageError>> {
        Box::pin(async move {
            let options = options.clone();
            let context = tokio::task::spawn_blocking(move || BuildContext::open(&options))
                .await
                .map_err(|error| ImageError::Interrupted(error.to_string()))?
                .map_err(|error| ImageError::Failed(error.to_string()))?;
            Ok(ContextArchive {
                dockerfile: context.dockerfile.clone(),
                dockerfile_name: context.dockerfile_name.clone(),
                chunks: context.into_chunks().boxed(),
            })
        })
    }
}
