//! The files of the cluster registry: listing, removal, retention and garbage collection while the
//! registry runs.
//!
//! Every operation reads a snapshot of the storage (`inventory`), decides without I/O (`removal`,
//! `garbage`), and then renames or deletes files. Operations block, and the caller must serialize
//! those that make changes.
#![forbid(unsafe_code)]

mod document;
mod error;
mod files;
mod garbage;
mod graph;
mod inventory;
mod layout;
mod listing;
mod removal;
mod retention;
mod sweep;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::time::{Duration, SystemTime};

use swarm_api::image::registry_content::rule_for;
use swarm_api::{RegistryGarbage, RegistryImageName, RegistryImageUse, RetentionRule};
use swarm_rpc::{ListRegistryImagesResponse, RemoveRegistryImageResponse, SweepResponse};

use self::error::Result;
pub use self::error::StorageError;
use self::files::Files;
use self::garbage::Garbage;
use self::graph::Graph;
use self::inventory::Inventory;
use self::removal::Removal;
pub use self::removal::Untagged;

/// Upper bound on the time between the registry's check that a blob exists and its write of a
/// reference to it.
const REQUEST_TIME: Duration = Duration::from_secs(5);

/// The storage of a registry, and the images that must be kept in it.
pub struct Storage {
    files: Files,
    uses: Vec<RegistryImageUse>,
}

impl Storage {
    /// Opens the storage at `subpath` of the directory `path`.
    pub fn open(path: &Path, subpath: &Path, uses: Vec<RegistryImageUse>) -> Result<Self> {
        Ok(Self { files: Files::open(path, subpath)?, uses })
    }

    /// Lists the tags and untagged images of all repositories.
    pub fn list(&self) -> Result<ListRegistryImagesResponse> {
        let inventory = Inventory::read(&self.files)?;
        let images = inventory.repositories.iter().flat_map(|(name, repository)| {
            listing::images(&inventory, &Graph::new(name, repository, &self.uses))
        });
        let images = images.collect();
        Ok(ListRegistryImagesResponse { images, stored_bytes: inventory.total_size() })
    }

    /// Removes a tag or digest. Removes the image and its signatures unless another tag or an index
    /// references it.
    pub fn remove(&self, image: &RegistryImageName) -> Result<RemoveRegistryImageResponse> {
        let inventory = Inventory::read(&self.files)?;
        let name = &image.repository;
        let Some(repository) = inventory.repositories.get(name) else {
            return Err(StorageError::NotFound(image.to_string()));
        };

        let graph = Graph::new(name, repository, &self.uses);
        let (removal, is_deleted) = Removal::of_image(&graph, image)?;
        if !removal.apply(&self.files, name)? {
            let users = vec!["a push in progress".to_owned()];
            return Err(StorageError::InUse { image: image.to_string(), users });
        }

        let digest = &removal.images.first().unwrap_or(image).digest;
        let deleted = is_deleted.then(|| graph.image_name("", digest));
        Ok(RemoveRegistryImageResponse { untagged: removal.images, deleted })
    }

    /// Removes expired images and unreferenced manifests, but not their data. A dry run returns the
    /// expected result of this call and of [`Self::sweep`].
    pub fn expire(
        &self,
        rules: &[RetentionRule],
        untagged: Untagged,
        dry_run: bool,
        now: SystemTime,
    ) -> Result<RegistryGarbage> {
        let mut inventory = Inventory::read(&self.files)?;
        let mut removed = Vec::new();

        for (name, repository) in &mut inventory.repositories {
            let graph = Graph::new(name, repository, &self.uses);
            if graph.is_busy(now) {
                continue;
            }

            let removal = Removal::of_expired(&graph, rule_for(rules, name), untagged, now);
            if dry_run || removal.apply(&self.files, name)? {
                removal.simulate(repository);
                removed.extend(removal.images);
            }
        }

        let garbage = Garbage::find(&inventory, &self.uses, now);
        Ok(RegistryGarbage { removed, ..garbage.report(&inventory) })
    }

    /// Restores the removed images that are in use, and deletes the data of the others.
    pub fn sweep(&self, now: SystemTime) -> Result<SweepResponse> {
        sweep::run(&self.files, &self.uses, now, || std::thread::sleep(REQUEST_TIME))
    }
}
