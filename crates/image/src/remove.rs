//! Removal of tags, images and unreferenced content.
//!
//! The store does not track containers, so the caller supplies the set of images in use.

use std::collections::{BTreeSet, HashSet};
use std::time::SystemTime;

use swarm_reference::{ImageRef, strip_tag};

use super::catalog::{ImageRecord, Records};
use super::error::{ImageError, IoContext, Result};
use super::pull::PARTIAL_DIR;
use super::{ImageStore, Inner, blobs};

/// Removal action, in the form reported by Docker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removed {
    /// Removed `name:tag` or `name@digest` reference, in familiar form.
    Untagged(String),
    /// ID of a deleted image.
    Deleted(String),
}

impl ImageStore {
    /// Removes a name, and deletes the image if no tags remain.
    ///
    /// `in_use` contains the IDs of images used by containers. Removing the last tag of such an image requires `force`,
    /// and its content is always retained. Removing an image with multiple tags by ID or digest also requires `force`.
    pub async fn remove(
        &self,
        name: &str,
        force: bool,
        in_use: HashSet<String>,
    ) -> Result<Vec<Removed>> {
        let name = name.to_owned();
        self.with_catalog_lock(move |inner| inner.remove(&name, force, &in_use)).await
    }
}

impl Inner {
    fn remove(&self, name: &str, force: bool, in_use: &HashSet<String>) -> Result<Vec<Removed>> {
        let before = self.catalog.records();
        let mut records = before.as_ref().clone();
        let record = records.find(name)?.clone();
        let conflict = |reason: &str| {
            Err(ImageError::Conflict { image: name.to_owned(), reason: reason.to_owned() })
        };
        let tag = matching_tag(&record, name);
        if tag.is_none() && record.tags.len() > 1 && !force {
            return conflict("image has multiple tags; remove them individually or use force");
        }
        let untagged = match tag {
            Some(tag) if record.tags.len() > 1 => references_to_untag(&record, tag),
            _ => record.tags.iter().chain(&record.digests).cloned().collect(),
        };
        let removes_last_tag = record.tags.iter().all(|tag| untagged.contains(tag));
        let is_in_use = in_use.contains(&record.id);
        if removes_last_tag && is_in_use && !force {
            return conflict(
                "image is in use by a container; remove the container first or use force",
            );
        }
        let mut removed: Vec<Removed> = untagged.iter().cloned().map(Removed::Untagged).collect();
        records.images.retain_mut(|image| {
            if image.digest != record.digest {
                return true;
            }
            image.tags.retain(|tag| !untagged.contains(tag));
            image
                .digests
                .retain(|digest| removes_last_tag && is_in_use || !untagged.contains(digest));
            !removes_last_tag || is_in_use
        });
        records.lists.retain(|tag, _| !untagged.contains(tag));
        let (remaining, mut orphaned) =
            (records.clone(), self.orphaned_index_blobs(&before, &records));
        orphaned
            .extend(untagged.iter().filter_map(|name| Some(name.split_once('@')?.1.to_owned())));
        self.catalog.publish(records)?;
        if removes_last_tag && !is_in_use {
            self.remove_content(&record, &remaining)?;
            removed.push(Removed::Deleted(record.id));
        }
        self.remove_unreferenced(&orphaned)?;
        Ok(removed)
    }

    /// Deletes an image's blobs and layers that are not referenced by other images.
    pub(super) fn remove_content(&self, record: &ImageRecord, remaining: &Records) -> Result<()> {
        let manifest = self.read_manifest(&record.digest)?;
        let image = self.load_image(record)?;
        let (live_blobs, live_chains) = self.referenced_content(remaining);
        for layer in &image.layers {
            if !live_chains.contains(&layer.chain_id) {
                self.layers.remove(&layer.chain_id)?;
            }
        }
        let digests = manifest.blobs().map(|blob| blob.digest.as_str());
        let digests = digests.chain([record.digest.as_str()]).chain(record.pinned_digests());
        for digest in digests.filter(|digest| !live_blobs.contains(*digest)) {
            self.blobs.remove(digest)?;
        }
        Ok(())
    }

    /// Returns the blob digests and chain IDs referenced by images, the build cache and leases.
    pub(super) fn referenced_content(
        &self,
        records: &Records,
    ) -> (HashSet<String>, HashSet<String>) {
        let (mut blobs, mut chains) = (HashSet::new(), HashSet::new());
        for record in &records.images {
            blobs.extend([record.digest.clone(), record.id.clone()]);
            blobs.extend(record.pinned_digests().map(str::to_owned));
            match (self.read_manifest(&record.digest), self.load_image(record)) {
                (Ok(manifest), Ok(image)) => {
                    blobs.extend(manifest.layers.into_iter().map(|layer| layer.digest));
                    chains.extend(image.layers.into_iter().map(|layer| layer.chain_id));
                }
                (Err(error), _) | (_, Err(error)) => {
                    tracing::warn!(image = record.digest, %error, "failed to read image");
                }
            }
        }
        blobs.extend(records.lists.values().flat_map(|index| self.index_blobs(index)));
        let leased = self.leases.lock().values().flatten().cloned().collect::<Vec<_>>();
        for layer in self.build_cache.layers().into_iter().chain(leased) {
            blobs.insert(layer.digest);
            chains.insert(layer.chain_id);
        }
        (blobs, chains)
    }

    /// Cleans up after crashes and abandoned transfers: removes unreferenced unpacked layers, plus unreferenced blobs
    /// and partial downloads older than `cutoff`. Requires exclusive access to the store.
    pub(super) fn remove_orphans(&self, cutoff: SystemTime) -> Result<()> {
        let (blobs, chains) = self.referenced_content(&self.catalog.records());
        for chain in self.layers.chain_ids()?.iter().filter(|chain| !chains.contains(*chain)) {
            self.layers.remove(chain)?;
        }
        for digest in self.blobs.older_than(cutoff)?.iter().filter(|d| !blobs.contains(*d)) {
            self.blobs.remove(digest)?;
        }
        for path in blobs::files_older_than(&self.root.join(PARTIAL_DIR), cutoff)? {
            std::fs::remove_file(&path).context(|| format!("remove {}", path.display()))?;
        }
        Ok(())
    }
}

/// Returns `tag`, plus the image's digest references in the same repository if this is its last tag there.
fn references_to_untag(record: &ImageRecord, tag: String) -> BTreeSet<String> {
    let in_repository = |name: &&String| strip_tag(name) == strip_tag(&tag);
    let is_last_in_repository = record.tags.iter().filter(in_repository).count() == 1;
    let mut untagged: BTreeSet<String> = match is_last_in_repository {
        true => record.digests.iter().filter(in_repository).cloned().collect(),
        false => BTreeSet::new(),
    };
    untagged.insert(tag);
    untagged
}

/// Returns the image's familiar tag that matches `name`, or `None` if `name` is an ID or digest.
fn matching_tag(record: &ImageRecord, name: &str) -> Option<String> {
    let familiar = ImageRef::parse(name).ok().filter(|r| r.digest.is_none())?.tagged_name();
    record.tags.contains(&familiar).then_some(familiar)
}
