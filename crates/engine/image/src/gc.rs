//! Selects garbage collection candidates: images that can be fetched again.

use std::time::SystemTime;

use super::ImageStore;
use super::catalog::{ImageRecord, Records};
use super::error::Result;

/// Image that is untagged, or that was transferred to or from a registry or another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GcCandidate {
    /// Manifest digest.
    pub digest: String,
    pub id: String,
    /// Time at which the image was stored on this node.
    pub stored_at: SystemTime,
}

impl ImageStore {
    /// Returns whether this node has pulled the image with this manifest digest from a registry.
    pub async fn was_pulled(&self, digest: &str) -> Result<bool> {
        let digest = digest.to_owned();
        self.with_inner(move |inner| {
            let records = inner.catalog.records();
            let record = records.images.iter().find(|record| record.digest == digest);
            Ok(record.is_some_and(|record| !record.pulled_from.is_empty()))
        })
        .await
    }

    /// Returns all candidates, including images in use. Excludes images that were built, loaded or
    /// imported locally, because they may have no other copy.
    pub async fn gc_candidates(&self) -> Result<Vec<GcCandidate>> {
        self.with_inner(|inner| {
            let records = inner.catalog.records();
            let mut candidates = Vec::new();
            for record in records.images.iter().filter(|record| records.is_collectable(record)) {
                let (file, _) = inner.blobs.open_blob(&record.digest)?;
                let stored_at = file.metadata().and_then(|meta| meta.modified());
                candidates.push(GcCandidate {
                    digest: record.digest.clone(),
                    id: record.id.clone(),
                    stored_at: stored_at.unwrap_or_else(|_| SystemTime::now()),
                });
            }
            Ok(candidates)
        })
        .await
    }
}

impl Records {
    /// Returns whether the image is untagged or every tag can be fetched again. Pulls and pushes
    /// record a digest reference for the repository, which shows that a remote copy exists.
    /// Manifest lists are never collectable, because they receive a digest reference even if they
    /// were only created locally.
    fn is_collectable(&self, record: &ImageRecord) -> bool {
        let is_manifest_list = record.tags.iter().any(|tag| self.lists.contains_key(tag));
        !is_manifest_list && record.tags.iter().all(|tag| record.has_repo_digest(tag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retains_images_with_local_only_tags() {
        let names = |text: &str| text.split_terminator(' ').map(str::to_owned).collect();
        for (tags, digests, is_collectable) in [
            ("", "", true),
            ("web:1", "", false),
            ("web:1 web:2", "web@sha256:a", true),
            ("web:1 localhost:5000/web:1", "localhost:5000/web@sha256:a", false),
        ] {
            let record = ImageRecord {
                tags: names(tags),
                digests: names(digests),
                ..ImageRecord::default()
            };
            assert_eq!(Records::default().is_collectable(&record), is_collectable, "{tags}");
        }
    }
}
