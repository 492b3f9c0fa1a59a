//! Keeps builds from filling the disk with what can be built or fetched again.
//!
//! The cache and the superseded images have budgets. Above the high watermark, more is removed until
//! the low one is reached, starting with what is least likely to be needed.

use swarm_disk::DiskSpace;
use swarm_engine::EngineError;
use swarm_engine::image_gc::{ImageCollector, MIN_AGE};
use swarm_image::ImageError;
use tokio::task::spawn_blocking;

use crate::builder::Builder;
use crate::cache::unix_now;
use crate::error::{BuildError, Result};

/// Budget of the cached steps, cache mounts and contexts, in percent of the disk.
const CACHE_PERCENT: u64 = 20;
/// Budget of the superseded images that nothing refers to, in percent of the disk.
const SUPERSEDED_PERCENT: u64 = 10;
/// Free space in bytes that an ordinary build fits in. A large disk has this much even above the
/// high watermark, and then keeps the cache of the last hour.
const BUILD_SPACE: u64 = 4 << 30;

impl Builder {
    /// Lets the builder remove images too.
    pub async fn set_image_collector(&self, collector: ImageCollector) {
        *self.inner.collector.lock().await = Some(collector);
    }

    /// Applies the budgets and the watermarks. Must be called every few seconds.
    pub async fn collect_garbage(&self) -> Result<()> {
        let mut collector = self.inner.collector.lock().await;
        let Some(images) = collector.as_mut() else { return Ok(()) };
        self.images().remove_leftover_layers().await?;
        let space = self.disk_space().await?;

        // The cache may be the last to hold the layers of a removed image.
        if images.trim_superseded(space.total_bytes / 100 * SUPERSEDED_PERCENT).await? > 0 {
            self.apply_cache_budget().await?;
        }
        if images.watermarks.is_high(&self.disk_space().await?) {
            self.free_space(images).await?;
        }
        Ok(())
    }

    /// Frees disk space for a build. Fails if the disk remains too full.
    pub(crate) async fn ensure_disk_space(&self) -> Result<()> {
        self.images().remove_leftover_layers().await?;

        // On a small disk, one build can take more than what the high watermark leaves.
        if self.disk_space().await?.free_bytes < BUILD_SPACE
            && let Some(images) = self.inner.collector.lock().await.as_mut()
        {
            self.free_space(images).await?;
        }

        if self.images().check_disk_space().is_err() {
            self.free_all_space().await?;
            self.images().check_disk_space()?;
        }
        Ok(())
    }

    /// Applies the budget of the cache. A build that ran out of space has deleted its unfinished
    /// layer, so the disk no longer shows that the next attempt needs more.
    pub(crate) async fn clean_up_after_build(&self, failure: Option<&BuildError>) {
        let result = if failure.is_some_and(is_out_of_space) {
            self.free_all_space().await
        } else {
            self.apply_cache_budget().await
        };

        if let Err(error) = result {
            tracing::warn!(%error, "failed to trim build cache");
        }
    }

    async fn apply_cache_budget(&self) -> Result<()> {
        let budget = self.disk_space().await?.total_bytes / 100 * CACHE_PERCENT;
        self.trim_cache(|_| budget, None).await
    }

    /// Frees space until the low watermark is reached.
    async fn free_space(&self, images: &mut ImageCollector) -> Result<()> {
        for source in SOURCES {
            let space = self.disk_space().await?;
            if images.watermarks.excess(&space) == 0 {
                break;
            }

            if let Err(error) = self.remove(source, images, &space).await {
                tracing::warn!(%error, ?source, "failed to free disk space");
            }
        }
        Ok(())
    }

    async fn remove(
        &self,
        source: Source,
        images: &mut ImageCollector,
        space: &DiskSpace,
    ) -> Result<()> {
        let excess = images.watermarks.excess(space);
        match source {
            Source::Superseded => Ok(images.trim_superseded(0).await.map(drop)?),
            Source::IdleLayers => Ok(images.remove_idle_layers().await?),
            Source::Images => Ok(images.remove_least_recently_used(excess).await.map(drop)?),
            Source::Cache => {
                let has_space = space.free_bytes >= BUILD_SPACE;
                let until = has_space.then(|| unix_now().saturating_sub(MIN_AGE.as_secs()));
                self.trim_cache(|size| size.saturating_sub(excess), until).await
            }
        }
    }

    async fn free_all_space(&self) -> Result<()> {
        if let Some(images) = self.inner.collector.lock().await.as_mut() {
            images.trim_superseded(0).await?;
            images.remove_idle_layers().await?;
        }
        self.trim_cache(|_| 0, None).await
    }

    async fn disk_space(&self) -> Result<DiskSpace> {
        let dir = self.inner.cache_mount_dir.clone();
        let space = spawn_blocking(move || DiskSpace::measure(&dir)).await?;
        space.map_err(BuildError::io("measure the free disk space"))
    }
}

/// A kind of data that can be removed.
#[derive(Debug, Clone, Copy)]
enum Source {
    Superseded,
    IdleLayers,
    Cache,
    Images,
}

/// The order of removal. The cache comes again, because it may hold the layers of removed images.
const SOURCES: [Source; 5] =
    [Source::Superseded, Source::IdleLayers, Source::Cache, Source::Images, Source::Cache];

fn is_out_of_space(error: &BuildError) -> bool {
    match error {
        BuildError::Step { source, .. } | BuildError::InvalidFrom { source, .. } => {
            is_out_of_space(source)
        }
        BuildError::Image(ImageError::InsufficientSpace(_))
        | BuildError::Engine(EngineError::InsufficientSpace(_)) => true,
        BuildError::Io { source, .. } | BuildError::Image(ImageError::Io { source, .. }) => {
            swarm_disk::is_full(source)
        }
        _ => false,
    }
}
