//! Request counters for `HttpTraffic` reports, and the definition of a failed request.

use std::time::Duration;

use http::{HeaderMap, HeaderName, StatusCode};
use swarm_api::HttpTraffic;
use swarm_api::ingress::latency::{self, fine};

static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Result of one attempt.
#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    /// Time to the response headers. `None` if the attempt failed without waiting for them.
    pub latency: Option<Duration>,
    /// Whether the attempt failed because of the task.
    pub failed: bool,
}

/// Outcomes since the previous report.
pub struct Counters {
    requests: u64,
    errors: u64,
    latency: [u64; fine::BUCKET_COUNT],
}

impl Default for Counters {
    fn default() -> Self {
        Self { requests: 0, errors: 0, latency: [0; fine::BUCKET_COUNT] }
    }
}

impl Counters {
    /// Counts one attempt.
    pub fn record(&mut self, outcome: Outcome) {
        self.requests += 1;
        self.errors += u64::from(outcome.failed);
        if let Some(time) = outcome.latency {
            self.latency[fine::bucket(time)] += 1;
        }
    }

    /// Adds the counts to `report` and resets them.
    pub fn move_into(&mut self, report: &mut HttpTraffic) {
        if self.requests == 0 {
            return;
        }

        let counts = std::mem::take(self);
        report.requests += counts.requests;
        report.errors += counts.errors;
        report.latency_buckets.resize(latency::BUCKET_COUNT, 0);
        report.fine_latency_buckets.resize(fine::BUCKET_COUNT, 0);
        for (index, count) in counts.latency.into_iter().enumerate() {
            report.fine_latency_buckets[index] += count;
            report.latency_buckets[fine::to_coarse(index)] += count;
        }
    }
}

/// Returns whether a status reports a failure of the task. Any client can cause 501 and 505 with an
/// unusual request.
pub fn is_server_error(status: StatusCode) -> bool {
    status.is_server_error()
        && status != StatusCode::NOT_IMPLEMENTED
        && status != StatusCode::HTTP_VERSION_NOT_SUPPORTED
}

/// Returns whether headers or trailers have the gRPC status UNKNOWN, INTERNAL, UNAVAILABLE or
/// DATA_LOSS.
pub fn is_grpc_server_error(headers: &HeaderMap) -> bool {
    headers
        .get(&GRPC_STATUS)
        .is_some_and(|status| matches!(status.as_bytes(), b"2" | b"13" | b"14" | b"15"))
}
