//! Metrics of the cluster registry.

use swarm_api::RegistryCollection;
use swarm_metrics::Metric;

/// Returns the metric for the expiry of the certificate, which has no sample without a registry.
pub fn certificate_expiry(seconds: Option<i64>) -> Metric {
    let help = "Time at which the certificate of the cluster registry expires.";
    Metric::gauge("swarm_registry_certificate_expiry_timestamp_seconds", help)
        .with_optional_value(seconds.map(|seconds| seconds as f64))
}

/// Returns the metrics for the `last` garbage collection. They have no samples before the first one.
pub fn metrics(last: Option<&RegistryCollection>) -> Vec<Metric> {
    let gauge = |name, help, value: fn(&RegistryCollection) -> f64| {
        Metric::gauge(name, help).with_optional_value(last.map(value))
    };
    vec![
        gauge(
            "swarm_registry_stored_bytes",
            "Size of the cluster registry after the last successful garbage collection.",
            |last| last.stored_bytes as f64,
        ),
        gauge(
            "swarm_registry_gc_freed_bytes",
            "Space that the last successful garbage collection of the registry freed.",
            |last| last.freed_bytes as f64,
        ),
        gauge(
            "swarm_registry_gc_timestamp_seconds",
            "Time of the last garbage collection of the registry.",
            |last| last.finished_at.map_or(0.0, |time| time.seconds as f64),
        ),
        gauge(
            "swarm_registry_gc_failed",
            "Whether the last garbage collection of the registry failed.",
            |last| f64::from(!last.error.is_empty()),
        ),
    ]
}
