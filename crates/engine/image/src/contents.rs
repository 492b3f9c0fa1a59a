//! Remembers the layers of each stored image, and measures their disk usage.
//!
//! Removals and the garbage collector need the layers of all images. A manifest never changes, so it
//! is read once instead of for each of these passes.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;

use super::Inner;
use super::build_cache::STEP_COMMENT_PREFIX;
use super::catalog::{ImageRecord, Records};
use super::error::Result;
use super::manifest::Layer;

/// The parts of an image that passes over the store need.
#[derive(Debug)]
pub(super) struct Contents {
    pub layers: Vec<Layer>,
    /// Whether its history has a step of this project's builder.
    pub is_build: bool,
}

/// By manifest digest.
#[derive(Debug, Default)]
pub(super) struct ContentsCache(Mutex<HashMap<String, Arc<Contents>>>);

impl ContentsCache {
    /// Forgets the images that are not in `records`.
    pub(super) fn retain(&self, records: &Records) {
        let digests: HashSet<&String> = records.images.iter().map(|image| &image.digest).collect();
        self.0.lock().retain(|digest, _| digests.contains(digest));
    }
}

impl Inner {
    pub(super) fn contents(&self, record: &ImageRecord) -> Result<Arc<Contents>> {
        if let Some(contents) = self.contents.0.lock().get(&record.digest) {
            return Ok(contents.clone());
        }

        let image = self.load_image(record)?;
        let is_build =
            image.history.iter().any(|step| step.comment.starts_with(STEP_COMMENT_PREFIX));
        let contents = Arc::new(Contents { layers: image.layers, is_build });
        self.contents.0.lock().insert(record.digest.clone(), contents.clone());
        Ok(contents)
    }
}

/// Counts each blob and each unpacked layer once. A layer in use takes the space of both.
pub(super) struct LayerCounter<'a> {
    inner: &'a Inner,
    blobs: HashSet<String>,
    chains: HashSet<String>,
}

impl<'a> LayerCounter<'a> {
    /// Creates a counter that ignores the layers of the `kept` images.
    pub(super) fn new<'r>(inner: &'a Inner, kept: impl Iterator<Item = &'r ImageRecord>) -> Self {
        let mut counter = Self { inner, blobs: HashSet::new(), chains: HashSet::new() };
        for contents in kept.flat_map(|record| inner.contents(record)) {
            counter.blobs.extend(contents.layers.iter().map(|layer| layer.digest.clone()));
            counter.chains.extend(contents.layers.iter().map(|layer| layer.chain_id.clone()));
        }
        counter
    }

    /// Returns whether the blob of `layer` is ignored or has been counted.
    pub(super) fn has(&self, layer: &Layer) -> bool {
        self.blobs.contains(&layer.digest)
    }

    /// Returns the bytes that `layers` use in addition to the earlier ones.
    pub(super) fn add(&mut self, layers: &[Layer]) -> u64 {
        let mut bytes = 0;
        for layer in layers {
            if !self.has(layer) {
                self.blobs.insert(layer.digest.clone());
                bytes += self.inner.blobs.size(&layer.digest).unwrap_or(0);
            }
            if !self.chains.contains(&layer.chain_id) {
                self.chains.insert(layer.chain_id.clone());
                bytes += self.inner.layers.size(&layer.chain_id).unwrap_or(0);
            }
        }
        bytes
    }
}
