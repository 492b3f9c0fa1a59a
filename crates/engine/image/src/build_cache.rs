//! Build cache, stored in `steps.json` under the store root. Each cached step retains the layers of
//! its intermediate image.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::config::History;
use super::error::{ImageError, IoContext, Result};
use super::json::parse_json;
use super::manifest::Layer;
use super::{ImageStore, Inner};

/// Maximum number of cached steps. The file is rewritten on every change and uses a few hundred
/// bytes per layer.
const MAX_STEPS: usize = 2000;

/// Cached result of a build step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedStep {
    /// Cache key: a digest of all inputs that affect the result.
    pub key: String,
    /// Image layers after this step, base layer first.
    pub layers: Vec<Layer>,
    /// Whether this step created the top layer. False if the step did not modify the filesystem.
    pub has_layer: bool,
    /// Creation time recorded in images, in RFC 3339 format.
    pub created: Option<String>,
    /// Human-readable instruction.
    pub created_by: String,
    /// Creation time in seconds since the Unix epoch.
    pub created_at: u64,
    /// Time of last use in seconds since the Unix epoch.
    pub used_at: u64,
    /// Number of cache hits.
    pub uses: u64,
    /// Whether the step expires when no image has it in its history.
    #[serde(default)]
    pub is_bound_to_images: bool,
}

impl CachedStep {
    /// Returns the size in bytes of the layer created by this step.
    pub fn size(&self) -> u64 {
        match self.layers.last() {
            Some(layer) if self.has_layer => layer.size,
            _ => 0,
        }
    }
}

/// Persistent build cache with an in-memory index.
#[derive(Debug)]
pub(super) struct BuildCache {
    path: PathBuf,
    entries: Mutex<BTreeMap<String, CachedStep>>,
}

impl BuildCache {
    /// Loads the cache. A corrupt file is treated as empty because all steps can be rebuilt.
    pub(super) fn open(root: &Path) -> Result<Self> {
        let path = root.join("steps.json");
        let steps: Vec<CachedStep> = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            result => {
                let bytes = result.context(|| format!("read {}", path.display()))?;
                parse_json(&bytes, "build cache").unwrap_or_else(|error| {
                    tracing::warn!(%error, "failed to parse build cache; starting empty");
                    Vec::new()
                })
            }
        };

        let entries = steps.into_iter().map(|step| (step.key.clone(), step)).collect();
        Ok(Self { path, entries: Mutex::new(entries) })
    }

    /// Returns all layers referenced by the cache.
    pub(super) fn layers(&self) -> Vec<Layer> {
        self.entries.lock().values().flat_map(|step| step.layers.clone()).collect()
    }

    fn save(&self) -> Result<()> {
        let bytes = serde_json::to_vec(&self.entries.lock().values().collect::<Vec<_>>())
            .map_err(|e| ImageError::Invalid(format!("failed to serialize build cache: {e}")))?;

        swarm_disk::write_atomic(&self.path, 0o600, &bytes)
            .context(|| format!("write {}", self.path.display()))?;
        Ok(())
    }
}

impl ImageStore {
    /// Returns the cached step for `key` if its layers still exist. `now` is in seconds since the
    /// Unix epoch.
    pub async fn find_cached_step(&self, key: &str, now: u64) -> Result<Option<CachedStep>> {
        let key = key.to_owned();
        self.with_inner(move |inner| {
            let mut entries = inner.build_cache.entries.lock();
            let Some(step) = entries.get_mut(&key) else { return Ok(None) };
            if !step.layers.iter().all(|layer| inner.blobs.has(&layer.digest)) {
                entries.remove(&key);
                return Ok(None);
            }

            // Usage statistics are persisted with the next cache update.
            step.used_at = now;
            step.uses += 1;
            Ok(Some(step.clone()))
        })
        .await
    }

    /// Adds a step to the cache, evicting the least recently used steps if the cache is full.
    pub async fn add_cached_step(&self, step: CachedStep) -> Result<()> {
        self.with_catalog_lock(move |inner| {
            let mut removed = Vec::new();
            {
                let mut entries = inner.build_cache.entries.lock();
                entries.insert(step.key.clone(), step);
                while entries.len() > MAX_STEPS {
                    let oldest = entries.values().min_by_key(|step| step.used_at);
                    let Some(key) = oldest.map(|step| step.key.clone()) else { break };
                    removed.extend(entries.remove(&key));
                }
            }

            inner.build_cache.save()?;
            inner.remove_layers(&removed).map(drop)
        })
        .await
    }

    /// Sets [`CachedStep::is_bound_to_images`] for the steps with the specified keys.
    pub async fn bind_steps_to_images(&self, keys: Vec<String>) -> Result<()> {
        self.with_catalog_lock(move |inner| {
            let mut has_changed = false;
            for key in &keys {
                if let Some(step) = inner.build_cache.entries.lock().get_mut(key)
                    && !step.is_bound_to_images
                {
                    step.is_bound_to_images = true;
                    has_changed = true;
                }
            }

            if has_changed { inner.build_cache.save() } else { Ok(()) }
        })
        .await
    }

    /// Returns the history entries of all readable images.
    pub async fn history_entries(&self) -> Result<Vec<History>> {
        self.with_inner(|inner| {
            let records = inner.catalog.records();
            let images = records.images.iter().filter_map(|record| inner.load_image(record).ok());
            Ok(images.flat_map(|image| image.history).collect())
        })
        .await
    }

    /// Returns all cached steps, sorted by key.
    pub fn cached_steps(&self) -> Vec<CachedStep> {
        self.inner.build_cache.entries.lock().values().cloned().collect()
    }

    /// Removes the steps that match `filter`, along with their unreferenced layers. Returns the
    /// removed keys and the number of bytes reclaimed.
    pub async fn prune_steps(
        &self,
        filter: impl Fn(&CachedStep) -> bool + Send + 'static,
    ) -> Result<(Vec<String>, u64)> {
        self.with_catalog_lock(move |inner| {
            let removed: Vec<CachedStep> = {
                let mut entries = inner.build_cache.entries.lock();
                let keys: Vec<String> =
                    entries.values().filter(|step| filter(step)).map(|s| s.key.clone()).collect();
                keys.iter().filter_map(|key| entries.remove(key)).collect()
            };
            if removed.is_empty() {
                return Ok((Vec::new(), 0));
            }

            inner.build_cache.save()?;
            let freed = inner.remove_layers(&removed)?;
            Ok((removed.into_iter().map(|step| step.key).collect(), freed))
        })
        .await
    }
}

impl Inner {
    /// Deletes the unreferenced layers of removed steps. Returns the number of bytes reclaimed.
    fn remove_layers(&self, steps: &[CachedStep]) -> Result<u64> {
        if steps.is_empty() {
            return Ok(0);
        }

        let (referenced_blobs, referenced_chain_ids) =
            self.referenced_content(&self.catalog.records());

        let mut freed = 0;
        for layer in steps.iter().flat_map(|step| &step.layers) {
            if !referenced_chain_ids.contains(&layer.chain_id) {
                self.layers.remove(&layer.chain_id)?;
            }
            if !referenced_blobs.contains(&layer.digest) && self.blobs.has(&layer.digest) {
                self.blobs.remove(&layer.digest)?;
                freed += layer.size;
            }
        }
        Ok(freed)
    }
}
