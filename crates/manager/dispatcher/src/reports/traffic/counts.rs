//! Cumulative request counts.

use swarm_api::HttpTraffic;
use swarm_api::ingress::latency::fine::{self, BUCKET_COUNT};

/// Requests of one or more versions of a service, summed over all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrafficCounts {
    pub requests: u64,
    /// Requests that failed because of the task. At most `requests`.
    pub errors: u64,
    /// See [`swarm_api::ingress::latency::fine`]. The sum is at most `requests`.
    pub latency_buckets: [u64; BUCKET_COUNT],
}

impl Default for TrafficCounts {
    fn default() -> Self {
        Self { requests: 0, errors: 0, latency_buckets: [0; BUCKET_COUNT] }
    }
}

impl TrafficCounts {
    /// Largest request count of one report entry. A larger one could saturate the sums, which would
    /// then never change.
    const MAX_REPORTED_REQUESTS: u64 = u32::MAX as u64;

    /// Converts a report entry, and reduces the values that contradict its request count.
    pub(super) fn from_report(entry: &HttpTraffic) -> Self {
        let requests = entry.requests.min(Self::MAX_REPORTED_REQUESTS);
        let mut counts = Self { requests, errors: entry.errors.min(requests), ..Self::default() };
        // The buckets together must not contain more requests than were reported.
        let mut remaining = requests;
        let is_fine = !entry.fine_latency_buckets.is_empty();
        let reported = if is_fine { &entry.fine_latency_buckets } else { &entry.latency_buckets };
        for (index, count) in reported.iter().enumerate().take(BUCKET_COUNT) {
            let count = remaining.min(*count);
            counts.latency_buckets[if is_fine { index } else { fine::from_coarse(index) }] += count;
            remaining -= count;
        }
        counts
    }

    /// Returns the sum of both counts.
    #[must_use]
    pub fn saturating_add(&self, other: &Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    /// Returns the counts without the requests of `part`.
    #[must_use]
    pub fn saturating_sub(&self, part: &Self) -> Self {
        self.combine(part, u64::saturating_sub)
    }

    fn combine(&self, other: &Self, operation: fn(u64, u64) -> u64) -> Self {
        Self {
            requests: operation(self.requests, other.requests),
            errors: operation(self.errors, other.errors),
            latency_buckets: std::array::from_fn(|i| {
                operation(self.latency_buckets[i], other.latency_buckets[i])
            }),
        }
    }
}
