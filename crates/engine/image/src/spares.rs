//! The tagged builds of this node, and its spare copies of those of other nodes.
//!
//! A spare copy has no tag. The node that built the image can move or remove the tag at any time, and
//! a second tag would then select the wrong image.

use std::collections::{BTreeMap, HashSet};

use swarm_reference::ImageRef;

use super::ImageStore;
use super::catalog::{ImageRecord, Records};
use super::error::Result;

/// A built image that no registry is known to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaggedBuild {
    /// In familiar `name:tag` form.
    pub tag: String,
    /// Digest of the manifest or index.
    pub digest: String,
    /// Size in bytes of the layers that no newer build has.
    pub size: u64,
}

impl ImageStore {
    /// Returns the node's tagged builds, newest first.
    pub async fn tagged_builds(&self) -> Result<Vec<TaggedBuild>> {
        let store = self.clone();
        self.with_inner(move |inner| {
            let records = inner.catalog.records();
            let mut counted = HashSet::new();
            let mut builds = Vec::new();

            for record in records.images.iter().rev() {
                for tag in record.tags.iter().filter(|tag| !store.is_cached_tag(tag)) {
                    let Some(image) = inner.contents(record).ok().filter(|i| i.is_build) else {
                        continue;
                    };

                    let new = image.layers.iter().filter(|l| counted.insert(l.digest.clone()));
                    builds.push(TaggedBuild {
                        tag: tag.clone(),
                        digest: records.lists.get(tag).unwrap_or(&record.digest).clone(),
                        size: new.map(|layer| layer.size).sum(),
                    });
                }
            }
            Ok(builds)
        })
        .await
    }

    /// Replaces the builds of node `node_id` that are kept. `digests` is keyed by tag, and may name
    /// images that have not arrived yet.
    pub async fn set_spares(&self, node_id: &str, digests: BTreeMap<String, String>) -> Result<()> {
        let is_current = match self.inner.catalog.records().spares.get(node_id) {
            Some(stored) => *stored == digests,
            None => digests.is_empty(),
        };
        if is_current {
            return Ok(());
        }

        let node_id = node_id.to_owned();
        self.with_catalog_lock(move |inner| {
            let mut records = inner.catalog.records().as_ref().clone();
            records.spares.insert(node_id, digests);
            records.spares.retain(|_, digests| !digests.is_empty());
            inner.catalog.publish(records)
        })
        .await
    }

    /// Returns the digest of the newest spare copy that had the tag `name` on a lost node.
    pub fn find_spare(&self, name: &str, is_lost: impl Fn(&str) -> bool) -> Option<String> {
        let tag = ImageRef::parse(name).ok().filter(|name| name.digest.is_none())?.tagged_name();
        let records = self.inner.catalog.records();

        let lost = records.spares.iter().filter(|(node_id, _)| is_lost(node_id));
        let digests: Vec<&String> = lost.filter_map(|(_, digests)| digests.get(&tag)).collect();
        let mut images = records.images.iter().rev();
        images.find_map(|image| digests.iter().copied().find(|d| image.has_digest(d))).cloned()
    }

    /// Returns whether the store has the image `name`, without reading it.
    pub fn has_image(&self, name: &str) -> bool {
        self.inner.catalog.records().find(name).is_ok()
    }

    /// Returns the manifest digests of the spare copies.
    pub fn spare_digests(&self) -> HashSet<String> {
        let records = self.inner.catalog.records();
        let spares = records.images.iter().filter(|record| records.is_spare(record));
        spares.map(|record| record.digest.clone()).collect()
    }
}

impl Records {
    pub(super) fn is_spare(&self, record: &ImageRecord) -> bool {
        self.spares.values().flat_map(BTreeMap::values).any(|digest| record.has_digest(digest))
    }
}
