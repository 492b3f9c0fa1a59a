//! Copies an image between repositories, with its platforms and attached artifacts. Digests are
//! preserved.

use std::collections::HashSet;
use std::future::ready;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};

use super::{Attachment, Repository};
use crate::artifact::{Artifact, RemoteManifest};
use crate::error::{ImageError, Limit, Result};
use crate::manifest::{Descriptor, Document};
use crate::registry::retry;

/// Maximum number of manifests in an image, including those of its artifacts.
const MAX_MANIFESTS: usize = 2000;
/// Maximum nesting of indexes and of artifacts that are attached to artifacts.
const MAX_DEPTH: usize = 8;
/// Maximum number of concurrent blob transfers.
const MAX_CONCURRENT_BLOBS: usize = 5;

/// Result of a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyResult {
    /// Digest of the manifest or index.
    pub digest: String,
    /// Number of manifests of signatures, attestations and other attached artifacts.
    pub artifacts: u32,
}

impl Repository {
    /// Copies the image of this reference to `destination`. The tag is set last, so it never refers
    /// to an image whose signatures are missing.
    pub async fn copy_to(&self, destination: &Self, tag: Option<&str>) -> Result<CopyResult> {
        match self.copy_once(destination, tag).await {
            // Garbage collection may have removed a blob that existed when the copy checked it.
            Err(ImageError::Registry { .. }) if destination.registry.is_cluster_registry() => {
                self.copy_once(destination, tag).await
            }
            result => result,
        }
    }

    async fn copy_once(&self, destination: &Self, tag: Option<&str>) -> Result<CopyResult> {
        let image = self.image_manifest().await?;
        let mut copier =
            Copier { source: self, destination, visited: HashSet::new(), artifacts: 0 };
        copier.copy_tree(&image, 0).await?;

        if let Some(tag) = tag {
            destination.put_manifest(tag, &image).await?;
        }
        Ok(CopyResult { digest: image.descriptor.digest, artifacts: copier.artifacts })
    }
}

struct Copier<'a> {
    source: &'a Repository,
    destination: &'a Repository,
    /// Digests of the manifests that were copied or are being copied.
    visited: HashSet<String>,
    artifacts: u32,
}

impl Copier<'_> {
    /// Copies a manifest by digest, after its content and before its attachments, as registries
    /// require.
    fn copy_tree<'s>(
        &'s mut self,
        manifest: &'s RemoteManifest,
        depth: usize,
    ) -> BoxFuture<'s, Result<()>> {
        Box::pin(async move {
            let digest = &manifest.descriptor.digest;
            if !self.visited.insert(digest.clone()) {
                return Ok(());
            }
            self.check_limits(depth)?;

            match Document::parse(&manifest.content)? {
                Document::Manifest(image) => self.copy_blobs(image.config, image.layers).await?,
                Document::Index(index) => {
                    for entry in index.manifests {
                        if !self.visited.contains(&entry.digest) {
                            let child = self.fetch_entry(&entry.digest).await?;
                            self.copy_tree(&child, depth + 1).await?;
                        }
                    }
                }
            }
            self.destination.put_manifest(digest, manifest).await?;

            let attachments = self.source.attachments(digest).await?;
            for attachment in attachments {
                self.copy_attachment(attachment, depth + 1).await?;
            }
            Ok(())
        })
    }

    fn check_limits(&self, depth: usize) -> Result<()> {
        let (subject, limit) = if self.visited.len() > MAX_MANIFESTS {
            ("the number of manifests", MAX_MANIFESTS)
        } else if depth > MAX_DEPTH {
            ("the nesting of manifests", MAX_DEPTH)
        } else {
            return Ok(());
        };
        Err(ImageError::LimitExceeded {
            subject: subject.to_owned(),
            limit: Limit::Count(limit as u64),
        })
    }

    async fn fetch_entry(&self, digest: &str) -> Result<RemoteManifest> {
        // Otherwise, the entry could name a tag.
        crate::digest::hex_part(digest)?;
        self.source.manifest(digest).await?.ok_or_else(|| {
            let image = self.source.registry.reference().familiar();
            ImageError::Invalid(format!("{image} lists manifest {digest}, which does not exist"))
        })
    }

    async fn copy_attachment(&mut self, attachment: Attachment, depth: usize) -> Result<()> {
        let Attachment { tag, manifest } = attachment;
        self.artifacts += 1;

        let Some(tag) = tag else {
            self.copy_tree(&manifest, depth).await?;
            return self.destination.put_referrer(&manifest).await;
        };

        let Artifact { config, layers, .. } = manifest.artifact()?;
        self.copy_blobs(config, layers).await?;

        // An image has one SBOM, but any number of signatures and attestations.
        if tag.rsplit('.').next() == Some("sbom") {
            return self.destination.put_manifest(&tag, &manifest).await;
        }
        self.destination.update_tag(&tag, |current| ready(merge_layers(current, &manifest))).await
    }

    async fn copy_blobs(&self, config: Descriptor, layers: Vec<Descriptor>) -> Result<()> {
        let mut digests = HashSet::new();
        let mut transfers = Vec::new();
        for blob in layers.into_iter().chain([config]) {
            if !is_foreign(&blob) && digests.insert(blob.digest.clone()) {
                transfers.push(self.copy_blob(blob));
            }
        }
        stream::iter(transfers).buffer_unordered(MAX_CONCURRENT_BLOBS).try_collect().await
    }

    async fn copy_blob(&self, blob: Descriptor) -> Result<()> {
        crate::digest::hex_part(&blob.digest)?;
        let source = &self.source.registry;
        let destination = &self.destination.registry;

        let exists = retry::while_busy(|| destination.has_blob(&blob.digest)).await;
        if exists.map_err(|error| self.destination.reword(error))? {
            return Ok(());
        }

        let from = source.reference();
        let to = destination.reference();
        let is_local =
            self.source.store.registries().is_same_registry(&from.registry, &to.registry);
        if is_local && destination.mount_blob(&blob.digest, &from.repository).await {
            return Ok(());
        }

        // The destination verifies the digest.
        let content = retry::while_busy(|| source.open_blob(&blob, 0)).await?;
        let uploaded = destination.upload(&blob.digest, content.into_body(), blob.size).await;
        uploaded.map_err(|error| self.destination.reword(error))
    }
}

/// Returns whether a layer is stored outside of registries, like the base layers of older Windows
/// images.
fn is_foreign(blob: &Descriptor) -> bool {
    blob.media_type.contains(".foreign.") || blob.media_type.contains(".nondistributable.")
}

/// Returns the content of a cosign tag with the layers of `source` added, or `None` if it has all
/// of them.
fn merge_layers(
    current: Option<RemoteManifest>,
    source: &RemoteManifest,
) -> Result<Option<RemoteManifest>> {
    let Some(current) = current else { return Ok(Some(source.clone())) };
    let mut merged = current.artifact()?;
    let mut added = source.artifact()?.layers;

    // Signatures of the same payload share a digest and differ only in their annotations.
    let existing: HashSet<_> =
        merged.layers.iter().map(|layer| (&layer.digest, &layer.annotations)).collect();
    added.retain(|layer| !existing.contains(&(&layer.digest, &layer.annotations)));
    if added.is_empty() {
        return Ok(None);
    }

    merged.layers.append(&mut added);
    merged.to_manifest().map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a signature manifest. The signatures of one image have the same payload.
    fn signatures(values: &[&str]) -> RemoteManifest {
        let layer = |value: &&str| Descriptor {
            annotations: [("signature".to_owned(), (*value).to_owned())].into(),
            ..Descriptor::of("payload", b"payload")
        };
        let layers = values.iter().map(layer).collect();
        Artifact::new(Descriptor::of("config", b"{}"), layers).to_manifest().unwrap()
    }

    #[test]
    fn keeps_the_signatures_of_the_destination() {
        let source = signatures(&["a", "b"]);
        assert_eq!(merge_layers(None, &source).unwrap(), Some(source.clone()));
        let merged = merge_layers(Some(signatures(&["c", "a"])), &source).unwrap();
        assert_eq!(merged, Some(signatures(&["c", "a", "b"])));
        assert_eq!(merge_layers(merged, &source).unwrap(), None);
    }
}
