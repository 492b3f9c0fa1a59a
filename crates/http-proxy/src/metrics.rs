//! Request counters per route.

use std::time::Duration;

/// Totals of the routes of one service that have the same host and path, since the proxy first served them.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RouteMetrics {
    /// Name of the service.
    pub service: String,
    /// Host of the route.
    pub host: String,
    /// Path of the route.
    pub path: String,
    /// Responses by status class, from 1xx to 5xx.
    pub responses: [u64; 5],
    /// Responses by time to the response headers, not cumulative. See `swarm_api::latency` for the buckets.
    pub latency_buckets: Vec<u64>,
    /// Sum of the times to the response headers.
    pub latency_sum: Duration,
}
