//! Build cache disk usage and pruning.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::UNIX_EPOCH;

use swarm_engine::dir_size;
use swarm_image::CachedStep;

use crate::builder::Builder;
use crate::error::{BuildError, Result, run_blocking};
use crate::mounts::{CONTENT_DIR, ID_FILE};

/// A build cache record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheRecord {
    pub id: String,
    /// Whether this is a cache mount rather than a step.
    pub is_cache_mount: bool,
    /// The instruction, or the ID of the cache mount.
    pub description: String,
    /// Disk usage in bytes.
    pub size: u64,
    /// Whether an image also references the layer, so that pruning it frees no space.
    pub is_shared: bool,
    /// Creation time in seconds since the Unix epoch.
    pub created: u64,
    /// Time of last use in seconds since the Unix epoch.
    pub last_used: u64,
    pub usage_count: u64,
}

impl Builder {
    /// Lists all build cache records.
    pub async fn cache_records(&self) -> Result<Vec<CacheRecord>> {
        let images = self.inner.engine.images();
        let mut image_layers = BTreeSet::new();
        for summary in images.list().await? {
            // Skip images that were removed concurrently.
            if let Ok(image) = images.get(&summary.id).await {
                image_layers.extend(image.layers.into_iter().map(|layer| layer.digest));
            }
        }
        let step = |step: CachedStep| CacheRecord {
            size: step.size(),
            is_shared: step.layers.last().is_some_and(|layer| image_layers.contains(&layer.digest)),
            id: step.key,
            is_cache_mount: false,
            description: step.created_by,
            created: step.created_at,
            last_used: step.used_at,
            usage_count: step.uses,
        };
        let mut records: Vec<CacheRecord> = images.cached_steps().into_iter().map(step).collect();
        let dir = self.inner.cache_mount_dir.clone();
        records.extend(run_blocking(move || list_cache_mounts(&dir)).await?);
        Ok(records)
    }

    /// Removes the records that match `filter`. Returns their IDs and the number of bytes freed.
    pub async fn prune_cache(
        &self,
        filter: impl Fn(&CacheRecord) -> bool,
    ) -> Result<(Vec<String>, u64)> {
        let (cache_mounts, steps): (Vec<CacheRecord>, Vec<CacheRecord>) = self
            .cache_records()
            .await?
            .into_iter()
            .filter(filter)
            .partition(|usage| usage.is_cache_mount);
        let keys: BTreeSet<String> = steps.into_iter().map(|usage| usage.id).collect();
        let images = self.inner.engine.images();
        let (mut ids, mut freed) = images.prune_steps(move |step| keys.contains(&step.key)).await?;
        for CacheRecord { id, size, .. } in cache_mounts {
            // Skip cache mounts that are in use.
            let Ok(lock) = self.inner.cache_lock(&id).try_lock_owned() else { continue };
            let dir = self.inner.cache_mount_dir.join(&id);
            let removal = run_blocking(move || {
                let _lock = lock;
                swarm_disk::remove_tree(&dir).map_err(BuildError::io("remove cache mount"))
            });
            removal.await?;
            ids.push(id);
            freed += size;
        }
        Ok((ids, freed))
    }

    /// Removes the least recently used records until the unshared records total at most `max_size` bytes.
    pub async fn trim_cache(&self, max_size: u64) -> Result<(Vec<String>, u64)> {
        let total: u64 =
            self.inner.engine.images().cached_steps().iter().map(CachedStep::size).sum();
        if total <= max_size {
            return Ok((Vec::new(), 0));
        }
        let mut records = self.cache_records().await?;
        records.retain(|usage| !usage.is_shared);
        records.sort_by_key(|usage| std::cmp::Reverse(usage.last_used));
        let mut sum = 0;
        let excess = records.into_iter().filter(|usage| {
            sum += usage.size;
            sum > max_size
        });
        let excess: BTreeSet<String> = excess.map(|usage| usage.id).collect();
        self.prune_cache(|usage| excess.contains(&usage.id)).await
    }
}

/// Lists the directories of `RUN --mount=type=cache`.
fn list_cache_mounts(caches: &Path) -> Result<Vec<CacheRecord>> {
    let context = || "list cache mounts";
    let entries = match fs::read_dir(caches) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(BuildError::io(context()))?,
    };
    let mut records = Vec::new();
    for entry in entries {
        let path = entry.map_err(BuildError::io(context()))?.path();
        let Ok(description) = fs::read_to_string(path.join(ID_FILE)) else { continue };
        let mtime_secs = |path: &Path| {
            let modified = fs::metadata(path).and_then(|meta| meta.modified()).ok();
            modified
                .and_then(|time| time.duration_since(UNIX_EPOCH).ok())
                .map_or(0, |t| t.as_secs())
        };
        records.push(CacheRecord {
            id: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            is_cache_mount: true,
            description,
            size: dir_size(&path.join(CONTENT_DIR)).unwrap_or(0),
            is_shared: false,
            created: mtime_secs(&path),
            last_used: mtime_secs(&path.join(ID_FILE)),
            usage_count: 1,
        });
    }
    Ok(records)
}
