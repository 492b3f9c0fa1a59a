//! What builds have made, so that the next build need not make it again: the build cache, kept in `steps.json` under the store's
//! root. Each step keeps the layers that its image has.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::error::{ImageError, IoContext, Result};
use super::json::parse_json;
use super::manifest::Layer;
use super::{ImageStore, Inner};

/// Most steps that are known. The file of them is written whole, and has some hundred bytes for each layer.
const MAX_STEPS: usize = 2000;

/// A step of a build, and what it has made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedStep {
    /// A digest of all that decides what the step makes.
    pub key: String,
    /// The layers of the image after this step, lowest first.
    pub layers: Vec<Layer>,
    /// Whether the highest of them is this step's. It may have changed no file.
    pub has_layer: bool,
    /// The time in RFC 3339 that images say.
    pub created: Option<String>,
    /// The instruction, for people.
    pub created_by: String,
    /// Seconds since 1970.
    pub created_at: u64,
    /// Seconds since 1970.
    pub used_at: u64,
    pub uses: u64,
}

impl CachedStep {
    /// Bytes of its own layer.
    pub fn size(&self) -> u64 {
        self.layers.last().filter(|_| self.has_layer).map_or(0, |layer| layer.size)
    }
}

/// The steps in memory and on disk.
#[derive(Debug)]
pub(super) struct BuildCache {
    path: PathBuf,
    entries: Mutex<BTreeMap<String, CachedStep>>,
}

impl BuildCache {
    /// Reads the file. One that cannot be understood counts as missing: everything can be made again.
    pub(super) fn open(root: &Path) -> Result<Self> {
        let path = root.join("steps.json");
        let steps: Vec<CachedStep> = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => {
                let bytes = read.context(|| format!("read {}", path.display()))?;
                parse_json(&bytes, "build cache").unwrap_or_else(|error| {
                    tracing::warn!(%error, "the build cache is damaged, and begins anew");
                    Vec::new()
                })
            }
        };
        let entries = steps.into_iter().map(|step| (step.key.clone(), step)).collect();
        Ok(Self { path, entries: Mutex::new(entries) })
    }

    /// All layers that steps keep.
    pub(super) fn layers(&self) -> Vec<Layer> {
        self.entries.lock().values().flat_map(|step| step.layers.clone()).collect()
    }

    fn save(&self) -> Result<()> {
        let bytes = serde_json::to_vec(&self.entries.lock().values().collect::<Vec<_>>())
            .map_err(|e| ImageError::Invalid(format!("build cache: {e}")))?;
        let context = || format!("write {}", self.path.display());
        swarm_disk::write_atomic(&self.path, 0o600, &bytes).context(context).map(drop)
    }
}

impl ImageStore {
    /// The step with this key, if its layers are still here. `now` is in seconds since 1970.
    pub async fn cached_step(&self, key: &str, now: u64) -> Result<Option<CachedStep>> {
        let key = key.to_owned();
        self.with_inner(move |inner| {
            let mut entries = inner.steps.entries.lock();
            let Some(step) = entries.get_mut(&key) else { return Ok(None) };
            if !step.layers.iter().all(|layer| inner.blobs.has(&layer.digest)) {
                entries.remove(&key);
                return Ok(None);
            }
            // It is written with the next change.
            (step.used_at, step.uses) = (now, step.uses + 1);
            Ok(Some(step.clone()))
        })
        .await
    }

    /// Keeps a step. If there are too many, those go that were not used for longest.
    pub async fn cache_step(&self, step: CachedStep) -> Result<()> {
        self.with_catalog_lock(move |inner| {
            let mut removed = Vec::new();
            {
                let mut entries = inner.steps.entries.lock();
                entries.insert(step.key.clone(), step);
                while entries.len() > MAX_STEPS {
                    let oldest = entries.values().min_by_key(|step| step.used_at);
                    let Some(key) = oldest.map(|step| step.key.clone()) else { break };
                    removed.extend(entries.remove(&key));
                }
            }
            inner.steps.save()?;
            inner.remove_layers(&removed).map(drop)
        })
        .await
    }

    /// All steps that are kept, by key.
    pub fn cached_steps(&self) -> Vec<CachedStep> {
        self.inner.steps.entries.lock().values().cloned().collect()
    }

    /// Forgets the steps that pass, and removes their layers unless something else needs them. Gives the keys of the steps, and
    /// the number of bytes that were freed.
    pub async fn prune_steps(
        &self,
        filter: impl Fn(&CachedStep) -> bool + Send + 'static,
    ) -> Result<(Vec<String>, u64)> {
        self.with_catalog_lock(move |inner| {
            let removed: Vec<CachedStep> = {
                let mut entries = inner.steps.entries.lock();
                let keys: Vec<String> =
                    entries.values().filter(|step| filter(step)).map(|s| s.key.clone()).collect();
                keys.iter().filter_map(|key| entries.remove(key)).collect()
            };
            if removed.is_empty() {
                return Ok((Vec::new(), 0));
            }
            inner.steps.save()?;
            let freed = inner.remove_layers(&removed)?;
            Ok((removed.into_iter().map(|step| step.key).collect(), freed))
        })
        .await
    }
}

impl Inner {
    /// Removes the layers of forgotten steps that nothing else needs. Gives the number of bytes that were freed.
    fn remove_layers(&self, steps: &[CachedStep]) -> Result<u64> {
        if steps.is_empty() {
            return Ok(0);
        }
        let (blobs, chains) = self.referenced_content(&self.catalog.records());
        let mut freed = 0;
        for layer in steps.iter().flat_map(|step| &step.layers) {
            if !chains.contains(&layer.chain_id) {
                self.layers.remove(&layer.chain_id)?;
            }
            if !blobs.contains(&layer.digest) && self.blobs.has(&layer.digest) {
                self.blobs.remove(&layer.digest)?;
                freed += layer.size;
            }
        }
        Ok(freed)
    }
}
