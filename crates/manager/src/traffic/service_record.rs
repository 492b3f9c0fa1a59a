//! The traffic of one service: cumulative counts per version, and recent counts for rates.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swarm_api::{HttpTraffic, Service, TrafficRate};
use swarm_raft_store::View;
use tokio::time::Instant;

use super::counts::TrafficCounts;

/// Number of versions above which only the current and the previous version are added.
pub(super) const MAX_VERSIONS: usize = 8;
/// Number of slots into which the rate window is divided.
const SLOTS_PER_WINDOW: u32 = 20;

#[derive(Debug, Default)]
pub(super) struct ServiceRecord {
    pub(super) versions: BTreeMap<u64, TrafficCounts>,
    /// Time of the last sign of a request.
    pub(super) active_at: Option<Instant>,
    /// Counts within the rate window, oldest first.
    slots: VecDeque<Slot>,
}

#[derive(Debug)]
struct Slot {
    start: Instant,
    requests: u64,
    errors: u64,
}

impl ServiceRecord {
    /// Adds an entry to the cumulative counts.
    pub(super) fn add(&mut self, service: &Service, entry: &HttpTraffic, now: Instant) {
        if entry.requests > 0 || entry.active > 0 {
            self.active_at = Some(now);
        }
        let version = entry.spec_version;
        if is_permanent(service, version)
            || self.versions.len() < MAX_VERSIONS
            || self.versions.contains_key(&version)
        {
            let counts = self.versions.entry(version).or_default();
            *counts = counts.saturating_add(&TrafficCounts::from_report(entry));
        }
    }

    /// Adds an entry to the counts of the last `window`.
    pub(super) fn add_to_rate(&mut self, entry: &HttpTraffic, now: Instant, window: Duration) {
        let TrafficCounts { requests, errors, .. } = TrafficCounts::from_report(entry);
        match self.slots.back_mut().filter(|slot| now - slot.start < window / SLOTS_PER_WINDOW) {
            Some(slot) => {
                slot.requests = slot.requests.saturating_add(requests);
                slot.errors = slot.errors.saturating_add(errors);
            }
            None => {
                self.slots.retain(|slot| now - slot.start < window);
                self.slots.push_back(Slot { start: now, requests, errors });
            }
        }
    }

    /// Returns the average rates in the last `window`.
    pub(super) fn rate(&self, now: Instant, window: Duration) -> TrafficRate {
        let mut rate = TrafficRate::default();
        let recent = || self.slots.iter().filter(|slot| now - slot.start < window);
        if !window.is_zero() {
            let requests = recent().fold(0.0, |sum, slot| sum + slot.requests as f64);
            let errors = recent().fold(0.0, |sum, slot| sum + slot.errors as f64);
            rate.requests_per_second = requests / window.as_secs_f64();
            rate.errors_per_second = errors / window.as_secs_f64();
        }
        rate
    }

    /// Drops the counts of older versions that no longer have tasks.
    pub(super) fn prune_versions(&mut self, view: &View, service: &Service) {
        if self.versions.keys().all(|version| is_permanent(service, *version)) {
            return;
        }
        let used: BTreeSet<u64> =
            view.tasks_by_service(&service.id).map(|task| task.spec_version).collect();
        self.versions
            .retain(|version, _| is_permanent(service, *version) || used.contains(version));
    }
}

/// Returns whether `version` is counted even if it has no tasks.
fn is_permanent(service: &Service, version: u64) -> bool {
    [0, service.spec_version, service.previous_spec_version].contains(&version)
}
