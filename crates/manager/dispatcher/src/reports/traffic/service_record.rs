//! The traffic of one service: the counts of its canary release, and recent counts for rates.

use std::collections::VecDeque;
use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::{HttpTraffic, Node, Service};
use swarm_rpc::TrafficRate;
use tokio::time::Instant;

use super::RECENT_PERIOD;
use super::canary_record::CanaryRecord;
use super::counts::TrafficCounts;
use super::release_record::ReleaseRecord;

/// Number of intervals into which a window is divided. Reports within one interval are
/// summed, which bounds the memory per service.
const SLOTS_PER_WINDOW: u32 = 20;

#[derive(Debug, Default)]
pub(super) struct ServiceRecord {
    pub(super) canary: CanaryRecord,
    pub(super) release: ReleaseRecord,
    /// Time of the last sign of a request.
    pub(super) active_at: Option<Instant>,
    /// Requests since the counts were last taken.
    pub(super) counts: TrafficCounts,
    rate_window: Window,
    /// Requests that were reported while the service had the spec version `recent_version`.
    recent: Window,
    recent_version: u64,
}

/// The counts of a sliding period, oldest first.
#[derive(Debug, Default)]
pub(super) struct Window(VecDeque<Slot>);

/// The requests that were reported in one interval of a window.
#[derive(Debug)]
struct Slot {
    start: Instant,
    requests: u64,
    errors: u64,
}

impl ServiceRecord {
    /// Adds an entry of a node's report.
    pub(super) fn add(
        &mut self,
        service: &Service,
        node_id: &Id<Node>,
        entry: &HttpTraffic,
        now: Instant,
    ) {
        if entry.requests > 0 || entry.active > 0 {
            self.active_at = Some(now);
        }
        self.canary.add(service, node_id, entry);
        self.release.add(service, entry, now);

        // The errors of a release must not be attributed to its correction.
        if self.recent_version != service.spec_version {
            self.recent_version = service.spec_version;
            self.recent = Window::default();
        }
        // The tasks of a replaced release keep failing until they have stopped.
        if entry.spec_version == service.spec_version || entry.spec_version == 0 {
            self.recent.add(&TrafficCounts::from_report(entry), now, RECENT_PERIOD);
        }
    }

    /// Adds an entry to the counts of the last `window`.
    pub(super) fn add_to_rate(&mut self, entry: &HttpTraffic, now: Instant, window: Duration) {
        let counts = TrafficCounts::from_report(entry);
        self.counts = self.counts.saturating_add(&counts);
        self.rate_window.add(&counts, now, window);
    }

    /// Returns the average rates in the last `window`.
    pub(super) fn rate(&self, now: Instant, window: Duration) -> TrafficRate {
        if window.is_zero() {
            return TrafficRate::default();
        }

        let counts = self.rate_window.sum(now, window);
        TrafficRate {
            requests_per_second: counts.requests as f64 / window.as_secs_f64(),
            errors_per_second: counts.errors as f64 / window.as_secs_f64(),
            ..TrafficRate::default()
        }
    }

    /// Returns the requests that were reported within [`RECENT_PERIOD`], since the last
    /// change of `service`.
    pub(super) fn recent_counts(&self, service: &Service, now: Instant) -> TrafficCounts {
        if self.recent_version != service.spec_version {
            return TrafficCounts::default();
        }
        self.recent.sum(now, RECENT_PERIOD)
    }
}

impl Window {
    pub(super) fn add(&mut self, counts: &TrafficCounts, now: Instant, length: Duration) {
        let TrafficCounts { requests, errors, .. } = *counts;
        match self.0.back_mut().filter(|slot| now - slot.start < length / SLOTS_PER_WINDOW) {
            Some(slot) => {
                slot.requests = slot.requests.saturating_add(requests);
                slot.errors = slot.errors.saturating_add(errors);
            }
            None => {
                self.0.retain(|slot| now - slot.start < length);
                self.0.push_back(Slot { start: now, requests, errors });
            }
        }
    }

    /// Like [`Self::sum`], for the period that ended with the last addition.
    pub(super) fn total(&self) -> TrafficCounts {
        let last = self.0.back();
        last.map(|slot| self.sum(slot.start, Duration::MAX)).unwrap_or_default()
    }

    /// Returns the requests and errors of the last `length`, without latencies.
    fn sum(&self, now: Instant, length: Duration) -> TrafficCounts {
        let mut sum = TrafficCounts::default();
        for slot in self.0.iter().filter(|slot| now - slot.start < length) {
            sum.requests = sum.requests.saturating_add(slot.requests);
            sum.errors = sum.errors.saturating_add(slot.errors);
        }
        sum
    }
}
