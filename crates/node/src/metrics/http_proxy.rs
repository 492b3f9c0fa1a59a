//! Metrics of the node's HTTP proxy and its routes.

use swarm_agent::http_proxy::{ProcessMetrics, Report, RouteMetrics};
use swarm_api::ingress::latency;
use swarm_metrics::{Histogram, Metric};

/// Only every fourth latency bucket is exported, so that bounds grow by a factor of four and a
/// route has few series.
const BUCKET_STEP: usize = 4;
const ROUTE_LABELS: [&str; 3] = ["service", "host", "path"];

/// Snapshot of the proxy's metric values.
#[derive(Default)]
pub struct ProxyMetrics {
    /// `None` if the node does not run the proxy.
    pub report: Option<Report>,
    /// `None` if no process has responded.
    pub process: Option<ProcessMetrics>,
}

impl ProxyMetrics {
    pub fn metrics(&self) -> Vec<Metric> {
        let report = self.report.as_ref();
        let process = self.process.as_ref();

        let routes = process.map(|process| process.routes.as_slice()).unwrap_or_default();
        let responses = routes.iter().flat_map(|route| {
            let classes = ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().zip(route.responses);
            let [service, host, path] = labels(route);
            classes.map(move |(code, count)| ([service, host, path, code], count as f64))
        });
        let durations = routes.iter().map(|route| (labels(route), histogram(route)));

        vec![
            Metric::gauge("swarm_http_proxy_up", "Whether the HTTP proxy serves both ports.")
                .with_optional_value(report.map(|report| f64::from(report.errors.is_empty()))),
            Metric::counter("swarm_http_proxy_crashes_total", "Unexpected exits of the proxy.")
                .with_optional_value(report.map(|report| report.crash_count as f64)),
            Metric::counter(
                "swarm_http_rejected_connections_total",
                "Connections that the proxy rejected or evicted at a connection limit.",
            )
            .with_optional_value(process.map(|process| process.rejected_connections as f64)),
            Metric::counter("swarm_http_requests_total", "Responses by route and status class.")
                .with_labels(["service", "host", "path", "code"], responses),
            Metric::histogram(
                "swarm_http_request_duration_seconds",
                "Time until the response headers, by route.",
            )
            .with_histograms(ROUTE_LABELS, durations),
        ]
    }
}

fn labels(route: &RouteMetrics) -> [&str; 3] {
    [route.service.as_str(), route.host.as_str(), route.path.as_str()]
}

/// Merges the route's latency buckets into the exported ones, which are not cumulative.
fn histogram(route: &RouteMetrics) -> Histogram {
    let mut buckets = Vec::new();
    // Count of the buckets since the last exported bound.
    let mut pending: u64 = 0;
    for (index, count) in route.latency_buckets.iter().enumerate() {
        pending = pending.saturating_add(*count);
        if index % BUCKET_STEP == 0
            && let Some(bound) = latency::upper_bound(index)
        {
            buckets.push((bound.as_secs_f64(), pending));
            pending = 0;
        }
    }

    buckets.push((f64::INFINITY, pending));
    Histogram { sum: route.latency_sum.as_secs_f64(), buckets }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_metrics::encode_text;

    #[test]
    fn exports_cumulative_buckets_per_route() {
        let mut latency_buckets = vec![0; latency::BUCKET_COUNT];
        (latency_buckets[1], latency_buckets[5], latency_buckets[37]) = (2, 1, 1);
        let (service, responses) = ("web".to_owned(), [0, 3, 0, 0, 1]);
        let route = RouteMetrics { service, responses, latency_buckets, ..Default::default() };
        let process = Some(ProcessMetrics { routes: vec![route], rejected_connections: 7 });
        let text = encode_text(ProxyMetrics { report: None, process }.metrics()).unwrap();
        let value = |name: &str, label: &str| {
            let line = text.lines().find(|line| line.starts_with(name) && line.contains(label));
            line.unwrap().rsplit(' ').next().unwrap().parse::<f64>().unwrap() as u64
        };
        assert_eq!(value("swarm_http_requests_total", "code=\"2xx\""), 3);
        assert_eq!(value("swarm_http_rejected_connections_total", ""), 7);
        let bucket = |label| value("swarm_http_request_duration_seconds_bucket", label);
        assert_eq!(["le=\"0.001\"", "le=\"0.004\"", "le=\"+Inf\""].map(bucket), [2, 3, 4]);
    }
}
