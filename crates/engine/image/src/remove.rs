//! Removal of tags, images and unreferenced content.
//!
//! The store does not track containers, so the caller supplies the set of images in use.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::SystemTime;

use swarm_reference::{ImageRef, strip_tag};

use super::catalog::{ImageRecord, Records};
use super::error::{ImageError, IoContext, Result};
use super::pull::PARTIAL_DIR;
use super::{ImageStore, Inner, blobs};

/// Length of a truncated image or container ID.
const SHORT_ID_LEN: usize = 12;

/// A container that uses an image.
#[derive(Clone, Debug)]
pub struct ImageUser {
    pub container_id: String,
    pub is_running: bool,
}

/// Removal action, in the form reported by Docker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removed {
    /// Removed `name:tag` or `name@digest` reference, in familiar form.
    Untagged(String),
    /// ID of a deleted image.
    Deleted(String),
}

/// Whether a removal overrides conflicts, as `docker rmi --force` does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Force {
    No,
    Yes,
}

impl ImageStore {
    /// Removes a name, and deletes the image if no tags remain.
    ///
    /// `in_use` maps image IDs to a container that uses the image, preferably a running one.
    /// Removing the last name of such an image requires `force`, and its content is always
    /// retained. Removing an image by ID requires `force` if it has multiple tags, and is not
    /// possible while a container runs it.
    pub async fn remove(
        &self,
        name: &str,
        force: Force,
        in_use: HashMap<String, ImageUser>,
    ) -> Result<Vec<Removed>> {
        let results = self.remove_all(vec![(name.to_owned(), force)], in_use).await?;
        results.into_iter().next().unwrap_or(Ok(Vec::new()))
    }

    /// Like [`Self::remove`] for each name, with one pass over the store. Returns their results in
    /// the same order.
    pub async fn remove_all(
        &self,
        names: Vec<(String, Force)>,
        in_use: HashMap<String, ImageUser>,
    ) -> Result<Vec<Result<Vec<Removed>>>> {
        self.with_catalog_lock(move |inner| inner.remove(&names, &in_use)).await
    }
}

impl Records {
    /// Removes a name. Returns the names that are gone, and the record if its image is gone too.
    fn remove(
        &mut self,
        name: &str,
        force: Force,
        in_use: &HashMap<String, ImageUser>,
    ) -> Result<(BTreeSet<String>, Option<ImageRecord>)> {
        let record = self.find(name)?.clone();
        let user = in_use.get(&record.id);
        let untagged = names_to_remove(&record, name, force == Force::Yes, user)?;

        // For an image without tags, the digest references take their place.
        let removes_last_tag = if record.tags.is_empty() {
            untagged.len() == record.digests.len()
        } else {
            record.tags.is_subset(&untagged)
        };
        let deletes_image = removes_last_tag && user.is_none();

        if deletes_image {
            self.images.retain(|image| image.digest != record.digest);
        } else if let Some(image) = self.images.iter_mut().find(|i| i.digest == record.digest) {
            image.tags.retain(|tag| !untagged.contains(tag));
            // An image that remains only for its container keeps its digest references.
            if !removes_last_tag {
                image.digests.retain(|digest| !untagged.contains(digest));
            }
        }
        self.lists.retain(|tag, _| !untagged.contains(tag));
        Ok((untagged, deletes_image.then_some(record)))
    }
}

impl Inner {
    pub(super) fn remove(
        &self,
        names: &[(String, Force)],
        in_use: &HashMap<String, ImageUser>,
    ) -> Result<Vec<Result<Vec<Removed>>>> {
        let before = self.catalog.records();
        let mut records = before.as_ref().clone();
        let mut orphaned = BTreeSet::new();
        let mut deleted = Vec::new();

        let mut results = Vec::new();
        for (name, force) in names {
            results.push(records.remove(name, *force, in_use).map(|(untagged, record)| {
                // A removed `name@digest` may have been the last reference to an index.
                let digests = untagged.iter().filter_map(|name| name.split_once('@'));
                orphaned.extend(digests.map(|(_, digest)| digest.to_owned()));

                let mut removed: Vec<_> = untagged.into_iter().map(Removed::Untagged).collect();
                removed.extend(record.iter().map(|record| Removed::Deleted(record.id.clone())));
                deleted.extend(record);
                removed
            }));
        }
        if results.iter().all(Result::is_err) {
            return Ok(results);
        }

        orphaned.extend(self.orphaned_index_blobs(&before, &records));
        self.catalog.publish(records.clone())?;
        self.remove_content(&deleted, &records)?;
        self.remove_unreferenced(&orphaned)?;
        Ok(results)
    }

    /// Deletes the blobs and layers of `images` that are not referenced by other images.
    pub(super) fn remove_content(&self, images: &[ImageRecord], remaining: &Records) -> Result<()> {
        if images.is_empty() {
            return Ok(());
        }

        // The images may share documents, so all are read before any is deleted.
        let mut blobs = BTreeSet::new();
        let mut chains = BTreeSet::new();
        for record in images {
            self.add_content(record, &mut blobs, &mut chains);
        }

        let (live_blobs, live_chains) = self.referenced_content(remaining);
        for chain_id in chains.iter().filter(|chain_id| !live_chains.contains(*chain_id)) {
            self.layers.remove(chain_id)?;
        }
        for digest in blobs.iter().filter(|digest| !live_blobs.contains(*digest)) {
            self.blobs.remove(digest)?;
        }
        Ok(())
    }

    /// Adds the blob digests and chain IDs of an image.
    fn add_content(
        &self,
        record: &ImageRecord,
        blobs: &mut impl Extend<String>,
        chains: &mut impl Extend<String>,
    ) {
        blobs.extend([record.digest.clone(), record.id.clone()]);
        blobs.extend(record.pinned_digests().map(str::to_owned));
        blobs.extend(self.pulled_indexes(record));

        match self.contents(record) {
            Ok(image) => {
                blobs.extend(image.layers.iter().map(|layer| layer.digest.clone()));
                chains.extend(image.layers.iter().map(|layer| layer.chain_id.clone()));
            }
            Err(error) => tracing::warn!(image = record.digest, %error, "failed to read image"),
        }
    }

    /// Returns the blob digests and chain IDs referenced by images, the build cache and leases.
    pub(super) fn referenced_content(
        &self,
        records: &Records,
    ) -> (HashSet<String>, HashSet<String>) {
        let mut blobs = HashSet::new();
        let mut chains = HashSet::new();

        self.contents.retain(records);
        for record in &records.images {
            self.add_content(record, &mut blobs, &mut chains);
        }
        blobs.extend(records.lists.values().flat_map(|index| self.index_blobs(index)));

        let mut leased_layers = Vec::new();
        for leased in self.leases.lock().values() {
            leased_layers.extend_from_slice(&leased.layers);
            blobs.extend(leased.blobs.iter().cloned());
        }
        for layer in self.build_cache.layers().into_iter().chain(leased_layers) {
            blobs.insert(layer.digest);
            chains.insert(layer.chain_id);
        }
        (blobs, chains)
    }

    /// Cleans up after crashes and abandoned transfers: removes unreferenced unpacked layers, plus
    /// unreferenced blobs and partial downloads older than `cutoff`. Requires exclusive access to
    /// the store.
    pub(super) fn remove_orphans(&self, cutoff: SystemTime) -> Result<()> {
        let (blobs, chains) = self.referenced_content(&self.catalog.records());

        for chain in self.layers.chain_ids()?.iter().filter(|chain| !chains.contains(*chain)) {
            self.layers.remove(chain)?;
        }
        for digest in
            self.blobs.older_than(cutoff)?.iter().filter(|digest| !blobs.contains(*digest))
        {
            self.blobs.remove(digest)?;
        }
        for path in blobs::files_older_than(&self.root.join(PARTIAL_DIR), cutoff)? {
            std::fs::remove_file(&path).context(|| format!("remove {}", path.display()))?;
        }

        Ok(())
    }
}

/// Returns `tag`, plus the image's digest references in the same repository if this is its last tag
/// there.
fn references_to_untag(record: &ImageRecord, tag: String) -> BTreeSet<String> {
    let repository = strip_tag(&tag);
    let tags_in_repository =
        record.tags.iter().filter(|name| strip_tag(name) == repository).count();

    let mut untagged = BTreeSet::new();
    if tags_in_repository == 1 {
        untagged
            .extend(record.digests.iter().filter(|name| strip_tag(name) == repository).cloned());
    }
    untagged.insert(tag);
    untagged
}

/// Returns the names that removing `name` deletes from `record`. Fails with Docker's messages,
/// which clients match.
fn names_to_remove(
    record: &ImageRecord,
    name: &str,
    force: bool,
    user: Option<&ImageUser>,
) -> Result<BTreeSet<String>> {
    let all_names: BTreeSet<String> = record.tags.union(&record.digests).cloned().collect();
    let Some(reference) = matching_reference(record, name) else {
        check_removal_by_id(record, force, user)?;
        return Ok(all_names);
    };

    // If the image keeps another name, its containers are not affected.
    let is_tag = record.tags.contains(&reference);
    if is_tag && record.tags.len() > 1 {
        return Ok(references_to_untag(record, reference));
    }
    if !is_tag && record.tags.len() + record.digests.len() > 1 {
        return Ok([reference].into());
    }

    match user {
        Some(user) if !force => Err(ImageError::Conflict(format!(
            "unable to remove repository reference \"{name}\" (must force) - container {} is \
         using its referenced image {}",
            short_id(&user.container_id),
            short_id(&record.id)
        ))),
        _ => Ok(all_names),
    }
}

fn check_removal_by_id(record: &ImageRecord, force: bool, user: Option<&ImageUser>) -> Result<()> {
    let used_by = |state: &str, user: &ImageUser| {
        format!("is being used by {state} container {}", short_id(&user.container_id))
    };
    let (remedy, reason) = match user {
        Some(user) if user.is_running => ("cannot be forced", used_by("running", user)),
        _ if force => return Ok(()),
        _ if record.tags.len() > 1 => {
            ("must be forced", "is referenced in multiple repositories".to_owned())
        }
        Some(user) => ("must be forced", used_by("stopped", user)),
        None => return Ok(()),
    };

    let id = short_id(&record.id);
    Err(ImageError::Conflict(format!("unable to delete {id} ({remedy}) - image {reason}")))
}

/// Returns the image's familiar `name:tag` or `name@digest` that matches `name`, or `None` if
/// `name` is an ID or digest.
fn matching_reference(record: &ImageRecord, name: &str) -> Option<String> {
    let reference = ImageRef::parse(name).ok()?;
    let familiar = match &reference.digest {
        Some(digest) => format!("{}@{digest}", reference.familiar_name()),
        None => reference.tagged_name(),
    };
    (record.tags.contains(&familiar) || record.digests.contains(&familiar)).then_some(familiar)
}

fn short_id(id: &str) -> &str {
    let hex = id.strip_prefix("sha256:").unwrap_or(id);
    hex.get(..SHORT_ID_LEN).unwrap_or(hex)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_follows_docker_force_rules() {
        let pinned = format!("web@sha256:{}", "1".repeat(64));
        let remove = |tags: &[&str], name: &str, force, is_running: Option<bool>| {
            let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
            let (id, digests) = ("sha256:abc".to_owned(), [pinned.clone()].into());
            let record = ImageRecord { id, tags, digests, ..ImageRecord::default() };
            let user =
                is_running.map(|is_running| ImageUser { container_id: "c1".into(), is_running });
            match names_to_remove(&record, name, force, user.as_ref()) {
                Ok(names) => format!("{} names", names.len()),
                Err(error) => error.to_string(),
            }
        };
        let (one, two): (&[&str], &[&str]) = (&["web:1"], &["web:1", "web:2"]);
        for (actual, expected) in [
            (remove(two, "web:1", false, Some(true)), "1 names"),
            (remove(one, &pinned, false, Some(true)), "1 names"),
            (remove(one, "web:1", true, Some(true)), "2 names"),
            (remove(two, "abc", true, Some(false)), "3 names"),
            (remove(one, "web:1", false, Some(false)), "(must force) - container c1 is using"),
            (remove(one, "abc", true, Some(true)), "abc (cannot be forced) - image is being used"),
            (remove(one, "abc", false, Some(false)), "used by stopped container c1"),
            (remove(two, "abc", false, None), "referenced in multiple repositories"),
        ] {
            assert!(actual.contains(expected), "{actual}");
        }
    }
}
