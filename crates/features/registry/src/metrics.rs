//! Metrics of the cluster registry and of automatic image updates.

use swarm_api::object::Stored;
use swarm_api::{RegistryCollection, Service};
use swarm_control::metrics::exported;
use swarm_metrics::Metric;
use swarm_raft_store::View;

use crate::content::collection;
use crate::deployment;

pub(crate) fn collect(view: &View) -> Vec<Metric> {
    let mut metrics = garbage_collection(collection::last(view));
    metrics.push(certificate_expiry(deployment::certificate_expiry(view)));
    metrics.push(auto_updates(view));
    metrics
}

fn auto_updates(view: &View) -> Metric {
    let checks = exported::<Service>(view)
        .into_iter()
        .filter(|service| service.auto_update().is_some())
        .map(|service| ([service.name()], f64::from(service.auto_update_error().is_some())));

    Metric::gauge(
        "swarm_service_auto_update_failed",
        "Whether the last check for a new image failed.",
    )
    .with_labels(["service"], checks)
}

/// Returns the metric for the expiry of the certificate, which has no sample without a registry.
fn certificate_expiry(seconds: Option<i64>) -> Metric {
    let help = "Time at which the certificate of the cluster registry expires.";
    Metric::gauge("swarm_registry_certificate_expiry_timestamp_seconds", help)
        .with_optional_value(seconds.map(|seconds| seconds as f64))
}

/// Returns the metrics for the `last` garbage collection. They have no samples before the first
/// one.
fn garbage_collection(last: Option<&RegistryCollection>) -> Vec<Metric> {
    vec![
        Metric::gauge(
            "swarm_registry_stored_bytes",
            "Size of the cluster registry after the last successful garbage collection.",
        )
        .with_optional_value(last.map(|last| last.stored_bytes as f64)),
        Metric::gauge(
            "swarm_registry_gc_freed_bytes",
            "Space that the last successful garbage collection of the registry freed.",
        )
        .with_optional_value(last.map(|last| last.freed_bytes as f64)),
        Metric::gauge(
            "swarm_registry_gc_timestamp_seconds",
            "Time of the last garbage collection of the registry.",
        )
        .with_optional_value(
            last.map(|last| last.finished_at.map_or(0.0, |time| time.seconds as f64)),
        ),
        Metric::gauge(
            "swarm_registry_gc_failed",
            "Whether the last garbage collection of the registry failed.",
        )
        .with_optional_value(last.map(|last| f64::from(!last.error.is_empty()))),
    ]
}
