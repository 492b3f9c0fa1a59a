//! Collects the traffic of the proxy's processes for the next heartbeat.

use std::collections::BTreeMap;

use swarm_api::id::IdBuf;
use swarm_api::ingress::latency::{BUCKET_COUNT, fine};
use swarm_api::{HttpTraffic, Service};

/// Limits that keep a compromised proxy from making the heartbeat too large, after which the node
/// would be declared down.
const MAX_ENTRIES: usize = 10_000;
const MAX_FINE_ENTRIES: usize = 500;
const MAX_ID_BYTES: usize = 64;

/// Traffic that has not been reported, by service ID and version.
#[derive(Debug, Default)]
pub(super) struct TrafficBuffer(BTreeMap<(IdBuf<Service>, u64), HttpTraffic>);

impl TrafficBuffer {
    /// Adds the result of one collection from all processes.
    pub(super) fn add(&mut self, collected: Vec<HttpTraffic>) {
        // Active requests are a gauge, which each collection replaces. The other fields accumulate.
        for total in self.0.values_mut() {
            total.active = 0;
        }

        for traffic in collected {
            if traffic.service_id.len() > MAX_ID_BYTES {
                continue;
            }
            let key = (traffic.service_id().to_owned(), traffic.spec_version);
            if self.0.len() >= MAX_ENTRIES && !self.0.contains_key(&key) {
                continue;
            }

            let total = self.0.entry(key).or_insert_with(|| without_counts(&traffic));
            total.requests = total.requests.saturating_add(traffic.requests);
            total.errors = total.errors.saturating_add(traffic.errors);
            total.active = total.active.saturating_add(traffic.active);
            add_buckets(&mut total.latency_buckets, &traffic.latency_buckets, BUCKET_COUNT);
            add_buckets(
                &mut total.fine_latency_buckets,
                &traffic.fine_latency_buckets,
                fine::BUCKET_COUNT,
            );
        }
    }

    /// Returns the traffic since the previous call. The number of active requests stays in the
    /// buffer until the next collection, so that a proxy that responds slowly does not appear idle.
    pub(super) fn take(&mut self) -> Vec<HttpTraffic> {
        let mut report = Vec::new();
        for (key, mut total) in std::mem::take(&mut self.0) {
            if total.active > 0 {
                self.0.insert(key, HttpTraffic { active: total.active, ..without_counts(&total) });
            }
            if report.len() >= MAX_FINE_ENTRIES {
                total.fine_latency_buckets.clear();
            }
            if total.active > 0 || total.requests > 0 {
                report.push(total);
            }
        }
        report
    }
}

/// Adds at most the first `limit` of `counts` to `sums`.
fn add_buckets(sums: &mut Vec<u64>, counts: &[u64], limit: usize) {
    sums.resize(sums.len().max(counts.len().min(limit)), 0);
    for (sum, count) in sums.iter_mut().zip(counts) {
        *sum = sum.saturating_add(*count);
    }
}

fn without_counts(traffic: &HttpTraffic) -> HttpTraffic {
    HttpTraffic {
        service_id: traffic.service_id.clone(),
        spec_version: traffic.spec_version,
        ..HttpTraffic::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traffic(latency_buckets: &[u64], active: u64) -> HttpTraffic {
        let (requests, latency_buckets) = (latency_buckets.iter().sum(), latency_buckets.to_vec());
        HttpTraffic { requests, latency_buckets, active, ..HttpTraffic::default() }
    }

    #[test]
    fn hostile_traffic_cannot_overflow_the_heartbeat() {
        let mut buffer = TrafficBuffer::default();
        let long_id = HttpTraffic { service_id: "x".repeat(1000), ..traffic(&[1], 1) };
        buffer.add(vec![long_id, traffic(&[1; 1000], 1)]);
        let version = |spec_version| HttpTraffic { spec_version, ..traffic(&[1], 1) };
        buffer.add((1..20_000).map(version).collect());
        let report = buffer.take();
        assert_eq!((report.len(), report[0].latency_buckets.len()), (MAX_ENTRIES, BUCKET_COUNT));
        assert!(report.iter().all(|entry| entry.service_id.is_empty()));
    }

    #[test]
    fn sums_counts_and_reports_the_latest_active_requests() {
        let mut buffer = TrafficBuffer::default();
        buffer.add(vec![traffic(&[1], 9)]);
        buffer.add(vec![traffic(&[1, 2], 1), traffic(&[0, 3], 2)]);
        assert_eq!(buffer.take(), [traffic(&[2, 5], 3)]);
        assert_eq!(buffer.take(), [traffic(&[], 3)]);
        buffer.add(Vec::new());
        assert!(buffer.take().is_empty());
    }
}
