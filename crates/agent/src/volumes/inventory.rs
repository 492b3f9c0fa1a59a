//! Publishes the node's named volumes and their sizes. Measuring walks the whole volume, so it
//! becomes less frequent as a volume ages, and small changes are not published.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_api::LocalVolume;
use swarm_api::stack::NAMESPACE_LABEL;
use swarm_api::volume::MAX_LOCAL_VOLUMES;
use swarm_engine::EngineError;
use swarm_engine::volume::{Volume, VolumeStore};
use swarm_throttle::Backoff;
use tokio::time::{Instant, sleep, sleep_until};

use super::context::Context;

/// Delay that combines a burst of changes into one listing.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(200);
/// Delay before the first measurement of a volume. It doubles after each one; see [`max_interval`].
const MIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(300);
/// Interval for volumes that take almost no time to measure.
const CHEAP_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum ratio of the interval to the time that it takes to measure all volumes.
const IDLE_FACTOR: u32 = 50;
/// A change is published if it exceeds the published size divided by this value.
const SIGNIFICANT_DIVISOR: u64 = 10;
/// Time after which measuring is interrupted to process changes.
const MAX_MEASURING_TIME: Duration = Duration::from_secs(1);

/// A volume and its measurement schedule.
struct Entry {
    volume: Volume,
    size: Option<u64>,
    interval: Duration,
    due_at: Instant,
    /// Duration of the last measurement.
    duration: Duration,
}

impl Entry {
    fn new(volume: Volume) -> Self {
        let due_at = Instant::now() + MIN_INTERVAL;
        Self { volume, size: None, interval: MIN_INTERVAL, due_at, duration: Duration::ZERO }
    }

    /// Measures the volume and schedules the next measurement. `time_for_all` is the sum of the
    /// last measurement durations of all volumes.
    async fn measure(&mut self, store: &VolumeStore, time_for_all: Duration) {
        let start = Instant::now();
        match store.size(&self.volume.name).await {
            Ok(size) if is_significant(self.size, size) => self.size = Some(size),
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "failed to measure volume"),
        }

        // Measuring all volumes may take only a small share of the time, so slow measurements
        // extend the interval.
        let time_for_others = time_for_all.saturating_sub(self.duration);
        self.duration = start.elapsed();
        let time_for_all = time_for_others + self.duration;
        self.interval = Backoff::new(MIN_INTERVAL, max_interval(time_for_all)).after(self.interval);
        let min_idle_time = time_for_all * IDLE_FACTOR;
        self.due_at = Instant::now() + self.interval.max(min_idle_time);
    }

    fn to_local_volume(&self) -> LocalVolume {
        let copy = self.volume.copy.clone();
        LocalVolume {
            name: self.volume.name.clone(),
            stack: self.volume.labels.get(NAMESPACE_LABEL).cloned().unwrap_or_default(),
            driver: self.volume.driver.clone(),
            external: self.volume.is_external(),
            size_bytes: self.size.unwrap_or_default(),
            created_at: self.volume.created_at.try_into().ok().map(swarm_api::time::from_nanos),
            generation: copy.as_ref().map_or(0, |copy| copy.generation),
            volume_id: copy.map(|copy| copy.volume_id).unwrap_or_default(),
        }
    }
}

/// Returns the interval at which measuring takes a thousandth of the time, within limits. The sizes
/// should be recent, because the managers move the smaller of two volumes that a task needs.
fn max_interval(time_for_all: Duration) -> Duration {
    (time_for_all * 1000).clamp(CHEAP_INTERVAL, MAX_INTERVAL)
}

fn is_significant(published: Option<u64>, size: u64) -> bool {
    published.is_none_or(|published| published.abs_diff(size) > published / SIGNIFICANT_DIVISOR)
}

/// Keeps the inventory current. Never returns.
pub async fn run(context: &Context) {
    let store = context.engine.volumes();
    let mut changes = store.subscribe_changes();
    let mut operation_ended = context.operation_ended.subscribe();
    let mut entries = BTreeMap::new();

    loop {
        changes.mark_unchanged();
        match refresh(store, &mut entries).await {
            Ok(()) => publish(context, &entries),
            Err(error) => tracing::warn!(%error, "failed to list volumes"),
        }

        let mut local: Vec<&mut Entry> =
            entries.values_mut().filter(|entry| !entry.volume.is_external()).collect();
        let due_at = local.iter().map(|entry| entry.due_at).min();
        tokio::select! {
            Ok(()) = changes.changed() => sleep(DEBOUNCE_DELAY).await,
            Ok(()) = operation_ended.changed() => {
                // The operation may have changed the size of a managed volume, so measure soon.
                for entry in local.iter_mut().filter(|entry| entry.volume.copy.is_some()) {
                    entry.due_at = entry.due_at.min(Instant::now() + MIN_INTERVAL);
                }
            }
            () = sleep_until(due_at.unwrap_or_else(|| Instant::now() + MAX_INTERVAL)) => {}
        }

        let start = Instant::now();
        let time_for_all: Duration = local.iter().map(|entry| entry.duration).sum();
        // Include the volumes that are due within a quarter of their interval, so that one report
        // covers them too.
        for entry in local {
            let is_almost_due = entry.due_at <= start + entry.interval / 4;
            if is_almost_due && start.elapsed() < MAX_MEASURING_TIME {
                entry.measure(store, time_for_all).await;
            }
        }
    }
}

/// Lists the volumes. The schedule of a volume restarts if its record has changed.
async fn refresh(
    store: &VolumeStore,
    entries: &mut BTreeMap<String, Entry>,
) -> Result<(), EngineError> {
    let mut volumes = store.list().await?;
    volumes.retain(|volume| !volume.anonymous);
    // Managed volumes come first, so that the limit does not drop them.
    volumes.sort_by_key(|volume| volume.copy.is_none());
    volumes.truncate(MAX_LOCAL_VOLUMES);

    let mut previous = std::mem::take(entries);
    for volume in volumes {
        let entry = previous.remove(&volume.name).filter(|entry| entry.volume == volume);
        entries.insert(volume.name.clone(), entry.unwrap_or_else(|| Entry::new(volume)));
    }
    Ok(())
}

fn publish(context: &Context, entries: &BTreeMap<String, Entry>) {
    let volumes = entries.values().map(Entry::to_local_volume).collect();

    let mut sizes = BTreeMap::new();
    for entry in entries.values() {
        if let Some(copy) = &entry.volume.copy
            && let Some(size) = entry.size
        {
            sizes.insert(copy.clone(), size);
        }
    }

    context.reports.set_inventory(volumes, sizes);
}
