//! Build cache, stored as one file per step in `steps` under the store root. Each cached step
//! retains the layers of its intermediate image.
//!
//! The files are not synced, because a lost step is built again, and the layers of a step are
//! checked before its use.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::blobs::create_private_dir;
use super::config::History;
use super::contents::LayerCounter;
use super::error::{ImageError, IoContext, Result};
use super::manifest::Layer;
use super::{ImageStore, Inner, digest};

/// Prefix of the cache key in an image history comment. This lets images built on other nodes serve
/// as a cache source.
pub const STEP_COMMENT_PREFIX: &str = "step ";
/// Maximum number of cached steps. Each uses a few hundred bytes of memory per layer.
const MAX_STEPS: usize = 2000;
/// Number of steps that a full cache evicts at once, because that takes a pass over the store.
const EVICTED_STEPS: usize = 200;
/// Period in seconds in which only the first use of a step is written to disk. A write takes longer
/// than the rest of a cached step, and only decides what is evicted first after a restart.
const USAGE_RESOLUTION: u64 = 600;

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
    /// Returns the layer that this step has created, if any.
    fn own_layer(&self) -> &[Layer] {
        let start = self.layers.len().saturating_sub(usize::from(self.has_layer));
        &self.layers[start..]
    }
}

/// A cached step and its disk usage.
#[derive(Clone, Debug)]
pub struct StepUsage {
    pub step: CachedStep,
    /// Size in bytes of the step's layer, as a blob and unpacked. The sizes of the steps that are
    /// not shared add up to the space that only the cache holds.
    pub size: u64,
    /// Whether an image has the step's layers, so that removing the step frees no space.
    pub is_shared: bool,
}

/// Persistent build cache with an in-memory index.
#[derive(Debug)]
pub(super) struct BuildCache {
    dir: PathBuf,
    entries: Mutex<BTreeMap<String, CachedStep>>,
    /// Layers of removed steps that a lease still held.
    leftovers: Mutex<Vec<Layer>>,
}

impl BuildCache {
    /// Loads the cache, and deletes corrupt files.
    pub(super) fn open(root: &Path) -> Result<Self> {
        let cache = Self {
            dir: root.join("steps"),
            entries: Mutex::default(),
            leftovers: Mutex::default(),
        };
        create_private_dir(&cache.dir)?;
        if let Err(error) = cache.migrate(&root.join("steps.json")) {
            tracing::warn!(%error, "failed to convert build cache");
        }

        let context = || format!("read {}", cache.dir.display());
        for entry in fs::read_dir(&cache.dir).context(context)? {
            let path = entry.context(context)?.path();
            match serde_json::from_slice::<CachedStep>(&fs::read(&path).context(context)?) {
                Ok(step) if cache.path(&step.key) == path => {
                    cache.entries.lock().insert(step.key.clone(), step);
                }
                _ => fs::remove_file(&path).context(|| format!("remove {}", path.display()))?,
            }
        }
        Ok(cache)
    }

    /// Converts the single file of version 0.1.
    fn migrate(&self, path: &Path) -> Result<()> {
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            result => result.context(|| format!("read {}", path.display()))?,
        };

        for step in serde_json::from_slice::<Vec<CachedStep>>(&bytes).unwrap_or_default() {
            self.save(&step)?;
        }
        fs::remove_file(path).context(|| format!("remove {}", path.display()))
    }

    /// Returns all layers referenced by the cache.
    pub(super) fn layers(&self) -> Vec<Layer> {
        let entries = self.entries.lock();
        let layers = entries.values().flat_map(|step| &step.layers);
        let distinct: BTreeMap<_, _> = layers.map(|l| ((&l.chain_id, &l.digest), l)).collect();
        distinct.into_values().cloned().collect()
    }

    fn path(&self, key: &str) -> PathBuf {
        self.dir.join(digest::from_bytes(key.as_bytes()).replace(':', "-"))
    }

    fn save(&self, step: &CachedStep) -> Result<()> {
        let bytes = serde_json::to_vec(step)
            .map_err(|e| ImageError::Invalid(format!("failed to serialize build cache: {e}")))?;
        let path = self.path(&step.key);
        swarm_disk::write_atomic_nosync(&path, 0o600, &bytes)
            .context(|| format!("write {}", path.display()))
    }

    /// Removes and returns the steps that match `filter`.
    fn remove(&self, filter: impl Fn(&CachedStep) -> bool) -> Vec<CachedStep> {
        let mut entries = self.entries.lock();
        let removed: Vec<_> = entries.extract_if(.., |_, step| filter(step)).collect();
        for (key, _) in &removed {
            // A file that remains is loaded after a restart, and dropped for lack of its layers.
            let _ = fs::remove_file(self.path(key));
        }
        removed.into_iter().map(|(_, step)| step).collect()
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
                drop(entries);
                inner.build_cache.remove(|step| step.key == key);
                return Ok(None);
            }

            let is_outdated = step.used_at / USAGE_RESOLUTION != now / USAGE_RESOLUTION;
            step.used_at = now;
            step.uses += 1;
            if is_outdated {
                inner.build_cache.save(step)?;
            }
            Ok(Some(step.clone()))
        })
        .await
    }

    /// Adds a step to the cache, evicting the least recently used steps if the cache is full.
    pub async fn add_cached_step(&self, step: CachedStep) -> Result<()> {
        self.with_catalog_lock(move |inner| {
            let cache = &inner.build_cache;
            cache.save(&step)?;

            let mut entries = cache.entries.lock();
            let layers = step.layers.clone();
            let replaced =
                entries.insert(step.key.clone(), step).filter(|old| old.layers != layers);
            let mut evicted = Vec::new();
            if entries.len() > MAX_STEPS {
                evicted.extend(entries.values().map(|step| (step.used_at, step.key.clone())));
                evicted.sort();
                evicted.truncate(EVICTED_STEPS);
            }
            drop(entries);

            // A build without the cache replaces steps, whose layers would otherwise remain.
            let mut removed = cache.remove(|step| evicted.iter().any(|(_, key)| *key == step.key));
            removed.extend(replaced);
            inner.remove_layers(removed.iter().flat_map(|step| &step.layers)).map(drop)
        })
        .await
    }

    /// Sets [`CachedStep::is_bound_to_images`] for the steps with the specified keys.
    pub async fn bind_steps_to_images(&self, keys: Vec<String>) -> Result<()> {
        self.with_catalog_lock(move |inner| {
            for key in &keys {
                if let Some(step) = inner.build_cache.entries.lock().get_mut(key)
                    && !step.is_bound_to_images
                {
                    step.is_bound_to_images = true;
                    inner.build_cache.save(step)?;
                }
            }
            Ok(())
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

    /// Returns all cached steps with their disk usage.
    pub async fn step_usage(&self) -> Result<Vec<StepUsage>> {
        let mut steps = self.cached_steps();
        self.with_inner(move |inner| {
            let records = inner.catalog.records();
            let mut unshared = LayerCounter::new(inner, records.images.iter());
            let mut shared = LayerCounter::new(inner, std::iter::empty());
            steps.sort_by_key(|step| Reverse(step.used_at));

            let mut usage = Vec::new();
            for step in steps {
                let is_shared = step.layers.last().is_some_and(|layer| unshared.has(layer));
                usage.push(StepUsage { step, size: 0, is_shared });
            }
            for entry in &mut usage {
                let counter = if entry.is_shared { &mut shared } else { &mut unshared };
                entry.size = counter.add(entry.step.own_layer());
            }

            // A step also holds the layers below it, after their image or step is gone.
            for entry in &mut usage {
                let held = unshared.add(&entry.step.layers);
                if held > 0 && std::mem::take(&mut entry.is_shared) {
                    entry.size = 0;
                }
                entry.size += held;
            }
            Ok(usage)
        })
        .await
    }

    /// Deletes the layers that a build was still using when their steps were removed.
    pub async fn remove_leftover_layers(&self) -> Result<()> {
        if self.inner.build_cache.leftovers.lock().is_empty() {
            return Ok(());
        }

        self.with_catalog_lock(|inner| {
            let layers = std::mem::take(&mut *inner.build_cache.leftovers.lock());
            inner.remove_layers(layers.iter()).map(drop)
        })
        .await
    }

    /// Removes the steps that match `filter`, along with their unreferenced layers. Returns the
    /// removed keys and the number of bytes reclaimed.
    pub async fn prune_steps(
        &self,
        filter: impl Fn(&CachedStep) -> bool + Send + 'static,
    ) -> Result<(Vec<String>, u64)> {
        self.with_catalog_lock(move |inner| {
            let removed = inner.build_cache.remove(filter);
            let freed = inner.remove_layers(removed.iter().flat_map(|step| &step.layers))?;
            Ok((removed.into_iter().map(|step| step.key).collect(), freed))
        })
        .await
    }
}

impl Inner {
    /// Deletes the unreferenced layers of removed steps. Returns the number of bytes reclaimed.
    fn remove_layers<'a>(&self, layers: impl Iterator<Item = &'a Layer>) -> Result<u64> {
        let layers: BTreeMap<_, _> = layers.map(|l| ((&l.chain_id, &l.digest), l)).collect();
        if layers.is_empty() {
            return Ok(0);
        }

        let leases = self.leases.lock();
        let leased: HashSet<_> =
            leases.values().flat_map(|l| &l.layers).map(|l| &l.digest).collect();
        let held = layers.values().filter(|layer| leased.contains(&layer.digest));
        self.build_cache.leftovers.lock().extend(held.copied().cloned());
        drop(leased);
        drop(leases);

        let (referenced_blobs, referenced_chain_ids) =
            self.referenced_content(&self.catalog.records());

        let mut freed = 0;
        for layer in layers.into_values() {
            if !referenced_chain_ids.contains(&layer.chain_id) {
                freed += self.layers.size(&layer.chain_id)?;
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
