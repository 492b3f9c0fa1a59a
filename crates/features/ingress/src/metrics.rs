//! Metrics of certificates and canary releases.

use swarm_api::object::Stored;
use swarm_api::service::canary::traffic_split;
use swarm_api::time::UnixTime;
use swarm_api::{Certificate, Service};
use swarm_control::metrics::{MAX_SERVICES, exported};
use swarm_metrics::Metric;
use swarm_raft_store::View;

pub(crate) fn collect(view: &View, now: UnixTime) -> Vec<Metric> {
    let mut metrics = certificates(view, now);
    metrics.extend(canary_releases(view));
    metrics
}

fn certificates(view: &View, now: UnixTime) -> Vec<Metric> {
    let mut expiry = Vec::new();
    let mut failures = Vec::new();

    let used = view.all::<Certificate>().filter(|certificate| certificate.unused_since.is_none());
    for certificate in used.take(MAX_SERVICES) {
        let status = certificate.status(now);
        if let Some(not_after) = status.not_after {
            expiry.push(([certificate.name(), status.issuer().label()], not_after.seconds as f64));
        }

        let attempts = certificate.active_failure().map_or(0, |failure| failure.attempts);
        failures.push(([certificate.name()], f64::from(attempts)));
    }

    vec![
        Metric::gauge(
            "swarm_certificate_expiry_timestamp_seconds",
            "Time at which the certificate that is served for a host expires.",
        )
        .with_labels(["host", "issuer"], expiry),
        Metric::gauge(
            "swarm_certificate_failures",
            "Number of consecutive failed attempts to obtain the certificate of a host.",
        )
        .with_labels(["host"], failures),
    ]
}

fn canary_releases(view: &View) -> Vec<Metric> {
    let mut shares = Vec::new();
    let mut paused = Vec::new();

    for service in exported::<Service>(view) {
        let Some(split) = traffic_split(service) else { continue };
        let is_paused = service.canary.is_some() && service.is_update_paused();
        shares.push(([service.name()], f64::from(split.percent) / 100.0));
        paused.push(([service.name()], f64::from(is_paused)));
    }

    vec![
        Metric::gauge(
            "swarm_service_canary_traffic_ratio",
            "Share of requests that the new version receives during a canary release.",
        )
        .with_labels(["service"], shares),
        Metric::gauge(
            "swarm_service_canary_paused",
            "Whether a canary release waits for a promotion or rollback.",
        )
        .with_labels(["service"], paused),
    ]
}
