//! Removes images when the disk fills up: those that nothing uses and that can be fetched again, the one first that was not used
//! for longest. So a node that runs many versions of its services need not be looked after.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use swarm_disk::DiskSpace;
use swarm_engine::Engine;
use swarm_engine::image::GcCandidate;

/// Time between two looks at the disk: an image of some gigabytes takes longer to come.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// An image that came or was used within this time stays: whoever fetched it is about to run it, or will again.
const MIN_AGE: Duration = Duration::from_secs(3600);

/// How full the disk is when images go, and when that ends, in percent. None: they never go by themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermarks(Option<(u64, u64)>);

impl FromStr for Watermarks {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "off" {
            return Ok(Self(None));
        }
        let parsed = text.split_once(':').and_then(|(high, low)| {
            let (high, low): (u64, u64) = (high.parse().ok()?, low.parse().ok()?);
            (low < high && high <= 100).then_some((high, low))
        });
        let invalid = || {
            format!(
                "want HIGH:LOW in percent, the first one higher, as 85:75, or off; not \"{text}\""
            )
        };
        Ok(Self(Some(parsed.ok_or_else(invalid)?)))
    }
}

/// Looks after the disk of `folder` for ever.
pub async fn run(engine: Engine, watermarks: Watermarks, dir: PathBuf) {
    let Watermarks(Some((high, low))) = watermarks else { return };
    let mut last_used = HashMap::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let now = SystemTime::now();
        last_used.extend(images_in_use(&engine).into_iter().map(|id| (id, now)));
        if disk_usage_percent(&dir).await < high {
            continue;
        }
        if let Err(error) = collect(&engine, &dir, low, &mut last_used, now).await {
            tracing::warn!(%error, "could not remove images that nothing uses");
        }
    }
}

/// Removes images one by one until the disk is less full than `low`.
async fn collect(
    engine: &Engine,
    dir: &Path,
    low: u64,
    last_used: &mut HashMap<String, SystemTime>,
    now: SystemTime,
) -> swarm_engine::image::Result<()> {
    let candidates = engine.images().gc_candidates().await?;
    last_used.retain(|id, _| candidates.iter().any(|candidate| candidate.id == *id));
    for candidate in eviction_order(candidates, last_used, now) {
        if disk_usage_percent(dir).await < low {
            break;
        }
        // A container may have been made of it by now.
        let in_use = images_in_use(engine);
        if !in_use.contains(&candidate.id) {
            engine.images().remove(&candidate.digest, true, in_use).await?;
            tracing::info!(
                image = candidate.id,
                "removed an image that nothing uses: the disk fills up"
            );
        }
    }
    Ok(())
}

/// Those that may go, the one first that was not used for longest.
fn eviction_order(
    mut candidates: Vec<GcCandidate>,
    last_used: &HashMap<String, SystemTime>,
    now: SystemTime,
) -> Vec<GcCandidate> {
    let age = |candidate: &GcCandidate| {
        let last = last_used
            .get(&candidate.id)
            .map_or(candidate.stored_at, |last_used| candidate.stored_at.max(*last_used));
        now.duration_since(last).unwrap_or_default()
    };
    candidates.retain(|candidate| age(candidate) >= MIN_AGE);
    candidates.sort_by_key(|candidate| Reverse(age(candidate)));
    candidates
}

/// Ids of the images that containers have, also those that have ended.
fn images_in_use(engine: &Engine) -> HashSet<String> {
    engine.list().into_iter().map(|container| container.image_id).collect()
}

/// How full the disk is. Nothing goes if that cannot be found out.
async fn disk_usage_percent(dir: &Path) -> u64 {
    let dir = dir.to_owned();
    let space = tokio::task::spawn_blocking(move || DiskSpace::measure(&dir)).await;
    let Ok(Ok(space)) = space else { return 0 };
    100 - (space.free.saturating_mul(100) / space.total.max(1)).min(100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_watermarks() {
        assert_eq!("85:75".parse(), Ok(Watermarks(Some((85, 75)))));
        assert_eq!("off".parse(), Ok(Watermarks(None)));
        for invalid in ["85", "75:85", "101:5", "a:b", ""] {
            let error = invalid.parse::<Watermarks>().unwrap_err();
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
