//! Streams images from the cluster registry on behalf of nodes that have no credentials for it.
//! Content is not stored locally.
//!
//! Only content referenced by the named image is relayed. The receiver verifies it against its
//! digest.

use std::io;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use swarm_reference::ImageRef;

use super::error::{ImageError, Result};
use super::index::MAX_INDEX_ENTRIES;
use super::manifest::{Descriptor, Document};
use super::registry::Registry;
use super::{ImageStore, Restriction};

impl ImageStore {
    /// Returns whether `name` is in the cluster registry and `restriction` allows using this node's
    /// credentials for it.
    pub fn can_relay(&self, name: &str, restriction: Option<&Restriction>) -> bool {
        let access = self.registries().with_restriction(restriction);
        ImageRef::parse(name)
            .is_ok_and(|reference| access.default_credentials(&reference.registry).is_some())
    }

    /// Returns the digest of the manifest or index that `name` refers to in its registry.
    pub async fn relay_digest(&self, name: &str) -> Result<String> {
        let (_, digest) = self.relay_client(name).await?.fetch_manifest(None).await?;
        Ok(digest)
    }

    /// Opens a manifest or blob of the image `name` in its registry. Fails with
    /// [`ImageError::NotFound`] if `digest` is not part of that image.
    pub async fn relay_blob(
        &self,
        name: &str,
        digest: &str,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>> {
        let registry = self.relay_client(name).await?;

        // `None` represents the top-level document. Index entries are queued after it is fetched.
        let mut pending: Vec<Option<String>> = vec![None];
        for _ in 0..=MAX_INDEX_ENTRIES {
            let Some(next) = pending.pop() else { break };
            let (bytes, actual_digest) = registry.fetch_manifest(next.as_deref()).await?;
            if actual_digest == digest {
                return Ok(stream::iter([Ok(bytes)]).boxed());
            }

            match Document::parse(&bytes)? {
                Document::Manifest(manifest) => {
                    let blob = manifest.blobs().find(|blob| blob.digest == digest).cloned();
                    if let Some(blob) = blob {
                        return stream_blob(&registry, &blob).await;
                    }
                }
                Document::Index(index) => {
                    let entries = index.manifests.into_iter().take(MAX_INDEX_ENTRIES);
                    pending.extend(entries.map(|entry| Some(entry.digest)));
                }
            }
        }

        Err(ImageError::NotFound(digest.to_owned()))
    }

    async fn relay_client(&self, name: &str) -> Result<Registry> {
        Registry::for_pull(&self.registries(), &ImageRef::parse(name)?, None, None).await
    }
}

async fn stream_blob(
    registry: &Registry,
    blob: &Descriptor,
) -> Result<BoxStream<'static, io::Result<Bytes>>> {
    let chunks = stream::try_unfold(registry.open_blob(blob, 0).await?, |mut body| async move {
        let chunk = body.next().await.map_err(|error| io::Error::other(error.to_string()))?;
        Ok(chunk.map(|chunk| (chunk, body)))
    });
    Ok(chunks.boxed())
}
