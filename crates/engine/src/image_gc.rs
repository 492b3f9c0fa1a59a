//! Image garbage collection. When disk usage is high, removes cached build contexts, and then
//! unused images that can be pulled again, least recently used first. This keeps old service
//! versions from filling the disk.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use swarm_disk::DiskSpace;
use swarm_image::{Force, GcCandidate, ImageSummary};

use crate::Engine;

/// Interval between disk usage checks. Shorter than the time needed to pull a multi-gigabyte image.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which the last use of an image is recorded. Bounds the records of images that users
/// have removed.
const USAGE_RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);
/// Minimum time since an image was pulled or used before it can be removed. More recent images are
/// likely to be needed.
const MIN_AGE: Duration = Duration::from_secs(3600);

/// Finds the images that are needed although no container on this node uses them.
pub trait ImageReferences: Send + Sync {
    /// Returns the IDs of the `images` that a service refers to. After an error, all are kept.
    fn referenced_ids<'a>(
        &'a self,
        images: &'a [ImageSummary],
    ) -> BoxFuture<'a, io::Result<HashSet<String>>>;
}

/// Disk usage percentages at which garbage collection starts and stops. `None` disables it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermarks(Option<(u64, u64)>);

/// Text that is not a valid [`Watermarks`] value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid watermarks \"{0}\": expected off or HIGH:LOW percentages with HIGH greater than LOW, \
     such as 85:75"
)]
pub struct InvalidWatermarks(String);

impl FromStr for Watermarks {
    type Err = InvalidWatermarks;

    fn from_str(text: &str) -> Result<Self, InvalidWatermarks> {
        if text == "off" {
            return Ok(Self(None));
        }

        if let Some((high, low)) = text.split_once(':')
            && let (Ok(high), Ok(low)) = (high.parse::<u64>(), low.parse::<u64>())
            && low < high
            && high <= 100
        {
            return Ok(Self(Some((high, low))));
        }
        Err(InvalidWatermarks(text.to_owned()))
    }
}

/// Runs garbage collection for the filesystem that contains `dir` until dropped.
pub async fn run(
    engine: Engine,
    references: Box<dyn ImageReferences>,
    watermarks: Watermarks,
    dir: PathBuf,
) {
    let Watermarks(Some((high_watermark, low_watermark))) = watermarks else { return };
    let mut last_used = HashMap::new();

    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let now = SystemTime::now();
        last_used.extend(images_in_use(&engine).into_iter().map(|id| (id, now)));
        last_used.retain(|_, used_at| *used_at + USAGE_RETENTION > now);

        if disk_usage_percent(&dir).await < high_watermark {
            continue;
        }
        if let Err(error) = remove_build_contexts(&engine, &dir, low_watermark, now).await {
            tracing::warn!(%error, "failed to remove cached build contexts");
        }
        if let Err(error) =
            remove_unused_images(&engine, &*references, &dir, low_watermark, &mut last_used, now)
                .await
        {
            tracing::warn!(%error, "failed to remove unused images");
        }
    }
}

/// Removes contexts one at a time until disk usage is below `low_watermark` percent. Recent ones
/// are kept unless the disk is so full that it rejects new images.
async fn remove_build_contexts(
    engine: &Engine,
    dir: &Path,
    low_watermark: u64,
    now: SystemTime,
) -> io::Result<()> {
    for record in engine.images().contexts().records() {
        if disk_usage_percent(dir).await < low_watermark {
            break;
        }

        let images = engine.images().clone();
        let removal = tokio::task::spawn_blocking(move || {
            let is_recent = record.used_at + MIN_AGE > now;
            if is_recent && images.check_disk_space().is_ok() {
                return Ok(false);
            }
            images.contexts().remove(&record.id)
        });
        if removal.await?? {
            tracing::info!("removed cached build context to free disk space");
        }
    }
    Ok(())
}

/// Removes images one at a time until disk usage is below `low_watermark` percent.
async fn remove_unused_images(
    engine: &Engine,
    references: &dyn ImageReferences,
    dir: &Path,
    low_watermark: u64,
    last_used: &mut HashMap<String, SystemTime>,
    now: SystemTime,
) -> swarm_image::Result<()> {
    let candidates = engine.images().gc_candidates().await?;
    last_used.retain(|id, _| candidates.iter().any(|candidate| candidate.id == *id));
    let candidates = eviction_order(candidates, last_used, now);
    let protected = protected_images(engine, references, &candidates).await?;

    for candidate in candidates.iter().filter(|candidate| !protected.contains(&candidate.id)) {
        if disk_usage_percent(dir).await < low_watermark {
            break;
        }
        // A container may have been created from the image since it was listed.
        if !images_in_use(engine).contains(&candidate.id) {
            engine.images().remove(&candidate.digest, Force::Yes, HashMap::new()).await?;
            tracing::info!(image = candidate.id, "removed unused image to free disk space");
        }
    }
    Ok(())
}

/// Returns the IDs of the candidates that are in no registry and that a service may refer to, by
/// digest or by ID.
async fn protected_images(
    engine: &Engine,
    references: &dyn ImageReferences,
    candidates: &[GcCandidate],
) -> swarm_image::Result<HashSet<String>> {
    let ids: HashSet<&String> = candidates.iter().map(|candidate| &candidate.id).collect();
    let mut images = engine.images().list().await?;
    images.retain(|image| image.repo_digests.is_empty() && ids.contains(&image.id));

    Ok(references.referenced_ids(&images).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "keeping unused images that were not pulled from a registry");
        images.into_iter().map(|image| image.id).collect()
    }))
}

/// Returns the images that are old enough to remove, least recently used first.
fn eviction_order(
    mut candidates: Vec<GcCandidate>,
    last_used: &HashMap<String, SystemTime>,
    now: SystemTime,
) -> Vec<GcCandidate> {
    let age = |candidate: &GcCandidate| {
        let used_at = last_used.get(&candidate.id).unwrap_or(&candidate.stored_at);
        now.duration_since(candidate.stored_at.max(*used_at)).unwrap_or_default()
    };

    candidates.retain(|candidate| age(candidate) >= MIN_AGE);
    candidates.sort_by_key(|candidate| Reverse(age(candidate)));
    candidates
}

/// Returns the IDs of the images used by containers, including stopped containers.
fn images_in_use(engine: &Engine) -> HashSet<String> {
    engine.list().iter().flat_map(|container| container.image_ids()).collect()
}

/// Returns the disk usage in percent, or 0 on error so that no images are removed.
async fn disk_usage_percent(dir: &Path) -> u64 {
    let dir = dir.to_owned();
    let space = tokio::task::spawn_blocking(move || DiskSpace::measure(&dir)).await;
    let Ok(Ok(space)) = space else { return 0 };
    100 - (space.free_bytes.saturating_mul(100) / space.total_bytes.max(1)).min(100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_watermarks() {
        assert_eq!("85:75".parse(), Ok(Watermarks(Some((85, 75)))));
        assert_eq!("off".parse(), Ok(Watermarks(None)));
        for invalid in ["85", "75:85", "101:5", "a:b", ""] {
            let error = invalid.parse::<Watermarks>().unwrap_err().to_string();
            assert!(error.contains("as 85:75"), "{error}");
        }
    }

    #[test]
    fn evicts_least_recently_used_and_keeps_recent_images() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        let ago = |hours: u64| now - Duration::from_secs(hours * 3600);
        let candidate = |id: &str, hours| GcCandidate {
            digest: String::new(),
            id: id.to_owned(),
            stored_at: ago(hours),
        };
        let candidates = vec![
            candidate("new", 0),
            candidate("old", 9),
            candidate("older", 20),
            candidate("busy", 30),
        ];
        let last_used = HashMap::from([("older".to_owned(), ago(5)), ("busy".to_owned(), now)]);
        let order: Vec<_> =
            eviction_order(candidates, &last_used, now).into_iter().map(|image| image.id).collect();
        assert_eq!(order, ["old", "older"]);
    }
}
