//! Counters of a proxy process and its routes.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::StatusCode;
use swarm_api::ingress::latency::{BUCKET_COUNT, bucket};

use crate::worker::PerWorker;

/// Totals of one process.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct ProcessMetrics {
    /// The routes that have received a request, and the requests without a route.
    pub routes: Vec<RouteMetrics>,
    /// Number of connections that were rejected or evicted at a connection limit.
    pub rejected_connections: u64,
}

/// Totals of the routes of one service that have the same host and path, since the proxy first
/// served them.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RouteMetrics {
    /// Name of the service. Empty for the requests without a route.
    pub service: String,
    /// Host of the route.
    pub host: String,
    /// Path of the route.
    pub path: String,
    /// Responses by status class, from 1xx to 5xx.
    pub responses: [u64; 5],
    /// Responses by time to the response headers, not cumulative. See `swarm_api::ingress::latency` for the
    /// buckets.
    pub latency_buckets: Vec<u64>,
    /// Sum of the times to the response headers.
    pub latency_sum: Duration,
}

/// Service name, host and path of a route.
pub(crate) type RouteLabels = (String, String, String);

/// Counters of one route. A worker allocates its share when it serves the first request.
#[derive(Debug, Default)]
pub(crate) struct RouteCounters(OnceLock<PerWorker<OnceLock<Box<Counters>>>>);

#[derive(Debug)]
struct Counters {
    responses: [AtomicU64; 5],
    latency_buckets: [AtomicU64; BUCKET_COUNT],
    latency_micros: AtomicU64,
}

impl RouteCounters {
    /// Counts a response.
    pub fn record(&self, status: StatusCode, latency: Duration) {
        let counters = self.0.get_or_init(PerWorker::default).local().get_or_init(|| {
            Box::new(Counters {
                responses: Default::default(),
                latency_buckets: std::array::from_fn(|_| AtomicU64::new(0)),
                latency_micros: AtomicU64::new(0),
            })
        });

        let class = usize::from(status.as_u16() / 100).clamp(1, 5);
        counters.responses[class - 1].fetch_add(1, Relaxed);

        counters.latency_buckets[bucket(latency)].fetch_add(1, Relaxed);
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        counters.latency_micros.fetch_add(micros, Relaxed);
    }

    /// Returns the totals of all workers, or `None` if the route has not received a request.
    pub fn totals(&self, labels: &RouteLabels) -> Option<RouteMetrics> {
        let workers = self.0.get()?;
        let (service, host, path) = labels.clone();
        let latency_buckets = vec![0; BUCKET_COUNT];
        let mut totals =
            RouteMetrics { service, host, path, latency_buckets, ..Default::default() };

        for counters in workers.iter().filter_map(OnceLock::get) {
            let responses = totals.responses.iter_mut().zip(&counters.responses);
            let buckets = totals.latency_buckets.iter_mut().zip(&counters.latency_buckets);
            for (total, counter) in responses.chain(buckets) {
                *total += counter.load(Relaxed);
            }
            totals.latency_sum += Duration::from_micros(counters.latency_micros.load(Relaxed));
        }
        Some(totals)
    }
}
