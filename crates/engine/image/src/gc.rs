//! The store's part of garbage collection: which images can be removed, and what that frees.

use std::collections::{HashMap, HashSet};
use std::time::SystemTime;

use swarm_reference::{ImageRef, stack_tag, strip_tag};

use super::catalog::{ImageRecord, Records};
use super::contents::LayerCounter;
use super::error::{IoContext, Result};
use super::{Force, ImageStore, Inner};

/// Number of newer images of its repository that make an untagged image superseded. With fewer, a
/// deployment that has built the image may not have created its services yet.
const NEWER_IMAGES: usize = 3;
/// The same for a build with a tag. A pipeline that tags each build passes this number, and a few
/// variants of one image do not.
const NEWER_IMAGES_OF_TAGGED_BUILD: usize = 10;

/// Image that is untagged, an old build, or was transferred to or from a registry or another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GcCandidate {
    /// Manifest digest.
    pub digest: String,
    pub id: String,
    /// Time at which the image was stored on this node.
    pub stored_at: SystemTime,
    /// Whether a registry has supplied the image, so that this is not its only copy.
    pub was_pulled: bool,
    /// Whether the image is untagged, and several newer ones have the same repository.
    pub is_superseded: bool,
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

    /// Returns all candidates, newest first, including images in use.
    pub async fn gc_candidates(&self) -> Result<Vec<GcCandidate>> {
        self.with_inner(|inner| {
            let records = inner.catalog.records();
            let mut candidates = Vec::new();

            for (record, newer_images) in inner.collectable(&records) {
                let metadata = std::fs::metadata(inner.blobs.path(&record.digest)?);
                let stored_at = metadata.and_then(|metadata| metadata.modified());
                candidates.push(GcCandidate {
                    digest: record.digest.clone(),
                    id: record.id.clone(),
                    stored_at: stored_at.unwrap_or_else(|_| SystemTime::now()),
                    was_pulled: !record.pulled_from.is_empty(),
                    is_superseded: record.tags.is_empty() && newer_images >= NEWER_IMAGES,
                });
            }
            Ok(candidates)
        })
        .await
    }

    /// Returns the bytes that each image uses in addition to the earlier ones in `digests` and to
    /// all unlisted images. Removing the images from some index on frees the sum of their sizes.
    pub async fn additional_sizes(&self, digests: Vec<String>) -> Result<Vec<u64>> {
        self.with_inner(move |inner| {
            let records = inner.catalog.records();
            let mut kept: HashMap<&String, &ImageRecord> =
                records.images.iter().map(|record| (&record.digest, record)).collect();
            let listed: Vec<_> = digests.iter().map(|digest| kept.remove(digest)).collect();

            let mut counter = LayerCounter::new(inner, kept.into_values());
            let contents = listed.into_iter().map(|record| inner.contents(record?).ok());
            Ok(contents.map(|image| image.map_or(0, |image| counter.add(&image.layers))).collect())
        })
        .await
    }

    /// Removes the images with these digests that are still candidates, and returns their number.
    /// `in_use` returns the IDs of the images of all containers.
    pub async fn collect(
        &self,
        digests: HashSet<String>,
        in_use: impl FnOnce() -> HashSet<String> + Send + 'static,
    ) -> Result<usize> {
        self.with_catalog_lock(move |inner| {
            let records = inner.catalog.records();
            let in_use = in_use();

            // A build may have tagged an image, or a container may use it, since it was selected.
            let selected = inner.collectable(&records).into_iter().map(|(record, _)| record);
            let selected = selected
                .filter(|record| digests.contains(&record.digest) && !in_use.contains(&record.id));
            let names: Vec<_> =
                selected.map(|record| (record.digest.clone(), Force::Yes)).collect();
            Ok(inner.remove(&names, &HashMap::new())?.iter().flatten().count())
        })
        .await
    }

    /// Deletes the unpacked layers that only untagged and unused images have. These images remain
    /// complete, and are unpacked again for a rollback. `in_use` is as for [`Self::collect`].
    pub async fn remove_idle_layers(
        &self,
        in_use: impl FnOnce() -> HashSet<String> + Send + 'static,
    ) -> Result<()> {
        self.with_catalog_lock(move |inner| {
            let records = inner.catalog.records();
            let mut images = Vec::new();
            for record in &records.images {
                images.push((record, inner.contents(record)?));
            }

            // A caller that is about to use a layer leases it first, and holds the lease until its
            // container is listed. While this lock is held, every user is therefore visible.
            let leases = inner.leases.lock();
            let in_use = in_use();
            let mut idle = HashSet::new();
            let mut needed = Vec::from_iter(leases.values().flat_map(|leased| &leased.layers));
            for (record, contents) in &images {
                if record.tags.is_empty() && !in_use.contains(&record.id) {
                    idle.extend(contents.layers.iter().map(|layer| &layer.chain_id));
                } else {
                    needed.extend(&contents.layers);
                }
            }
            for layer in needed {
                idle.remove(&layer.chain_id);
            }
            let trash: Vec<_> = idle.into_iter().map(|chain| inner.layers.detach(chain)).collect();
            drop(leases);

            for dir in trash.iter().flatten().flatten() {
                swarm_disk::remove_tree(dir).context(|| "remove an unpacked layer".to_owned())?;
            }
            trash.into_iter().try_for_each(|result| result.map(drop))
        })
        .await
    }
}

impl Inner {
    /// Returns the images that can be fetched or built again, newest first, each with the number of
    /// newer images in its repository.
    fn collectable<'a>(&self, records: &'a Records) -> Vec<(&'a ImageRecord, usize)> {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        let mut collectable = Vec::new();

        for record in records.images.iter().rev() {
            let mut newer_images = 0;
            for repository in record.repositories() {
                let count = counts.entry(repository).or_default();
                newer_images = newer_images.max(*count);
                *count += 1;
            }

            // The repository of a removed clone never gets newer images. A second tag, such as
            // `stable`, shows that someone wants to keep a build.
            let has_stack_tag = record.tags.iter().any(|tag| stack_tag::is_in(tag));
            let is_old_build = (has_stack_tag || newer_images >= NEWER_IMAGES_OF_TAGGED_BUILD)
                && record.tags.len() == 1
                && record.repositories().len() == 1
                && self.contents(record).is_ok_and(|contents| contents.is_build);
            if !records.is_held(record) && (is_old_build || record.has_only_registry_tags()) {
                collectable.push((record, newer_images));
            }
        }
        collectable
    }
}

impl ImageRecord {
    /// Returns whether the image is untagged, or every tag can be fetched again.
    fn has_only_registry_tags(&self) -> bool {
        self.tags.iter().all(|tag| self.is_in_registry(tag))
    }

    /// Pulls and pushes record a digest reference for the repository, but so does a copy from
    /// another node.
    fn is_in_registry(&self, tag: &str) -> bool {
        let names_registry = ImageRef::parse(tag).is_ok_and(|name| name.has_registry_host());
        self.has_repo_digest(tag) && (names_registry || !self.pulled_from.is_empty())
    }

    /// Returns the repositories in which the image has, or had, a name.
    fn repositories(&self) -> HashSet<&str> {
        let current = self.tags.iter().chain(&self.digests).map(|name| strip_tag(name));
        current.chain(self.former_repositories.iter().map(String::as_str)).collect()
    }
}

impl Records {
    /// Returns whether the image is in a manifest list, which receives a digest reference even if it
    /// was only created locally, or is the copy of another node's build, which may be the last one.
    fn is_held(&self, record: &ImageRecord) -> bool {
        record.tags.iter().any(|tag| self.lists.contains_key(tag)) || self.is_spare(record)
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
            ("web:1 web:2", "web@sha256:a", false),
            ("localhost:5000/web:1", "localhost:5000/web@sha256:a", true),
            ("web:1 localhost:5000/web:1", "localhost:5000/web@sha256:a", false),
        ] {
            let record = ImageRecord {
                tags: names(tags),
                digests: names(digests),
                ..ImageRecord::default()
            };
            assert_eq!(record.has_only_registry_tags(), is_collectable, "{tags}");
        }
    }
}
