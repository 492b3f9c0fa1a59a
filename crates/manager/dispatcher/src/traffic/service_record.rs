//! The traffic of one service: the counts of its canary release, and recent counts for rates.

use std::collections::VecDeque;
use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::{HttpTraffic, Node, Service};
use swarm_rpc::TrafficRate;
use tokio::time::Instant;

use super::canary_record::CanaryRecord;
use super::counts::TrafficCounts;

/// Number of intervals into which the rate window is divided. Reports within one interval are
/// summed, which bounds the memory per service.
const SLOTS_PER_WINDOW: u32 = 20;

#[derive(Debug, Default)]
pub(super) struct ServiceRecord {
    pub(super) canary: CanaryRecord,
    /// Time of the last sign of a request.
    pub(super) active_at: Option<Instant>,
    /// Requests since the counts were last taken.
    pub(super) counts: TrafficCounts,
    /// Counts within the rate window, oldest first.
    slots: VecDeque<Slot>,
}

/// The requests that were reported in one interval of the rate window.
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
    }

    /// Adds an entry to the counts of the last `window`.
    pub(super) fn add_to_rate(&mut self, entry: &HttpTraffic, now: Instant, window: Duration) {
        let counts = TrafficCounts::from_report(entry);
        self.counts = self.counts.saturating_add(&counts);

        let TrafficCounts { requests, errors, .. } = counts;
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
        if window.is_zero() {
            return TrafficRate::default();
        }

        let mut requests = 0.0;
        let mut errors = 0.0;
        for slot in self.slots.iter().filter(|slot| now - slot.start < window) {
            requests += slot.requests as f64;
            errors += slot.errors as f64;
        }

        TrafficRate {
            requests_per_second: requests / window.as_secs_f64(),
            errors_per_second: errors / window.as_secs_f64(),
            ..TrafficRate::default()
        }
    }
}
