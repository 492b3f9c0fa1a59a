//! Image garbage collection. Superseded images have a budget, and other images that can be fetched
//! again are removed when the disk is filling up, least recently used first.
//!
//! The collector never removes an image that a container uses. It removes one that a service or a
//! revision refers to only if a registry has supplied it.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::io;
use std::str::FromStr;
use std::time::{Duration, Instant, SystemTime};

use futures::future::BoxFuture;
use swarm_disk::DiskSpace;
use swarm_image::{GcCandidate, ImageSummary, Result};

use crate::Engine;

/// Interval for asking again whether the same superseded images are still referred to.
const RECHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Time for which the last use of an image is recorded. Bounds the records of images that users
/// have removed.
const USAGE_RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);
/// Minimum time since an image was pulled or used before it can be removed. More recent images are
/// likely to be needed.
pub const MIN_AGE: Duration = Duration::from_secs(3600);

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

impl Watermarks {
    /// Returns whether garbage collection starts.
    pub fn is_high(self, space: &DiskSpace) -> bool {
        self.0.is_some_and(|(high, _)| bytes_above(space, high) > 0)
    }

    /// Returns the bytes to free until garbage collection stops.
    pub fn excess(self, space: &DiskSpace) -> u64 {
        self.0.map_or(0, |(_, low)| bytes_above(space, low))
    }
}

fn bytes_above(space: &DiskSpace, percent: u64) -> u64 {
    (space.total_bytes / 100 * (100 - percent)).saturating_sub(space.free_bytes)
}

/// Removes the unused images of a node.
pub struct ImageCollector {
    engine: Engine,
    references: Box<dyn ImageReferences>,
    pub watermarks: Watermarks,
    /// Time at which a container was last seen to use each image, by image ID.
    last_used: HashMap<String, SystemTime>,
    /// The superseded images and the budget of the last check, and its time.
    last_check: Option<(Vec<GcCandidate>, u64, Instant)>,
}

impl ImageCollector {
    pub fn new(
        engine: Engine,
        references: Box<dyn ImageReferences>,
        watermarks: Watermarks,
    ) -> Self {
        Self { engine, references, watermarks, last_used: HashMap::new(), last_check: None }
    }

    /// Removes the oldest superseded images that nothing refers to, until the rest fit in
    /// `max_bytes`. Returns their number.
    pub async fn trim_superseded(&mut self, max_bytes: u64) -> Result<usize> {
        if self.watermarks.0.is_none() {
            return Ok(0);
        }

        let mut images = self.unused_candidates().await?;
        images.retain(|image| image.is_superseded);
        let is_checked = self.last_check.as_ref().is_some_and(|(checked, budget, time)| {
            *checked == images && *budget <= max_bytes && time.elapsed() < RECHECK_INTERVAL
        });
        if is_checked {
            return Ok(0);
        }
        self.last_check = Some((images.clone(), max_bytes, Instant::now()));

        // The managers are asked only if necessary.
        if self.sizes(&images).await?.iter().sum::<u64>() <= max_bytes {
            return Ok(0);
        }
        let referenced = self.referenced_ids(&images).await?;
        images.retain(|image| !referenced.contains(&image.id));

        let size: u64 = self.sizes(&images).await?.iter().sum();
        self.remove_last(images, size.saturating_sub(max_bytes)).await
    }

    /// Deletes the unpacked files of the images that are kept only for a rollback.
    pub async fn remove_idle_layers(&self) -> Result<()> {
        let engine = self.engine.clone();
        self.engine.images().remove_idle_layers(move || images_in_use(&engine)).await
    }

    /// Removes images that have not been used recently, until `bytes` are freed.
    pub async fn remove_least_recently_used(&mut self, bytes: u64) -> Result<usize> {
        let candidates = self.unused_candidates().await?;
        let mut images = eviction_order(candidates, &self.last_used, SystemTime::now());

        let irreplaceable: Vec<_> = images.iter().filter(|i| !i.was_pulled).cloned().collect();
        let protected = self.referenced_ids(&irreplaceable).await?;
        images.retain(|image| !protected.contains(&image.id));
        images.reverse();
        self.remove_last(images, bytes).await
    }

    /// Returns the candidates that no container uses, newest first, and records the use of the rest.
    async fn unused_candidates(&mut self) -> Result<Vec<GcCandidate>> {
        let now = SystemTime::now();
        let in_use = images_in_use(&self.engine);
        self.last_used.extend(in_use.iter().map(|id| (id.clone(), now)));
        self.last_used.retain(|_, used_at| *used_at + USAGE_RETENTION > now);

        let mut candidates = self.engine.images().gc_candidates().await?;
        candidates.retain(|candidate| !in_use.contains(&candidate.id));
        Ok(candidates)
    }

    /// Returns the IDs of the `candidates` that a service or a revision may refer to.
    async fn referenced_ids(&self, candidates: &[GcCandidate]) -> Result<HashSet<String>> {
        let ids: HashSet<String> = candidates.iter().map(|image| image.id.clone()).collect();
        if ids.is_empty() {
            return Ok(ids);
        }

        let mut images = self.engine.images().list().await?;
        images.retain(|image| ids.contains(&image.id));
        Ok(self.references.referenced_ids(&images).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "keeping unused images that a service may refer to");
            ids
        }))
    }

    async fn sizes(&self, images: &[GcCandidate]) -> Result<Vec<u64>> {
        let digests = images.iter().map(|image| image.digest.clone()).collect();
        self.engine.images().additional_sizes(digests).await
    }

    /// Removes images from the end of the list until `bytes` are freed. Returns their number.
    async fn remove_last(&self, images: Vec<GcCandidate>, mut bytes: u64) -> Result<usize> {
        let sizes = self.sizes(&images).await?;
        let mut digests = HashSet::new();
        for (image, size) in images.into_iter().zip(sizes).rev() {
            if bytes == 0 {
                break;
            }
            bytes = bytes.saturating_sub(size);
            digests.insert(image.digest);
        }

        let engine = self.engine.clone();
        let count = self.engine.images().collect(digests, move || images_in_use(&engine)).await?;
        if count > 0 {
            tracing::info!(count, "removed unused images to free disk space");
        }
        Ok(count)
    }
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
            was_pulled: true,
            is_superseded: false,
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
