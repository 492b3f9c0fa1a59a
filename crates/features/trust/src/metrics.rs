//! Metrics of the trust policy, the vulnerabilities of services and their database.

use swarm_api::{Cluster, Service, TrustMode, VulnerabilitySeverity};
use swarm_control::metrics::{Counts, count_by_key};
use swarm_manager::feature::Scrape;
use swarm_metrics::Metric;
use swarm_raft_store::View;

use crate::admission::Admission;
use crate::scanner::stored_config;
use crate::vulnerability::Inventory;

pub(crate) fn collect(
    scrape: &Scrape,
    admission: &Admission,
    inventory: &Inventory,
) -> Vec<Metric> {
    let mut metrics = violations(&scrape.view, admission);
    metrics.extend(vulnerabilities(scrape, inventory));
    metrics
}

fn violations(view: &View, admission: &Admission) -> Vec<Metric> {
    let services = violating_services(view).into_iter().map(|(mode, n)| ([mode.name()], n as f64));
    let violations = admission.violation_counts().into_iter();
    let violations = violations.map(|((mode, reason), n)| ([mode.name(), reason], n as f64));

    vec![
        Metric::gauge(
            "swarm_trust_violating_services",
            "Number of services with an image that violates the trust policy.",
        )
        .with_labels(["mode"], services),
        Metric::counter(
            "swarm_trust_admission_violations_total",
            "Number of trust policy violations in changes of services.",
        )
        .with_labels(["mode", "reason"], violations),
    ]
}

/// Counts the services by the strictest mode of the rules that their images violate.
fn violating_services(view: &View) -> Counts<TrustMode> {
    let Some(evaluator) = view.cluster().and_then(Cluster::trust_evaluator) else {
        return Counts::new();
    };
    let strictest_mode =
        |service| evaluator.service_violations(service).iter().map(|v| v.mode).min();
    count_by_key(view.all::<Service>().filter_map(strictest_mode))
}

fn vulnerabilities(scrape: &Scrape, inventory: &Inventory) -> Vec<Metric> {
    let services = if scrape.is_leader { inventory.metrics(&scrape.view) } else { Vec::new() };
    let findings = services.iter().flat_map(|service| {
        let counts = (0..).zip(service.counts.into_iter().flatten());
        counts.filter_map(move |(severity, count): (i32, u32)| {
            let severity = VulnerabilitySeverity::try_from(severity).ok()?;
            Some(([service.name.as_str(), severity.as_str()], f64::from(count)))
        })
    });
    let unscanned = services.iter().map(|s| ([&s.name], f64::from(s.unscanned_images)));

    let database = stored_config(&scrape.view).and_then(|config| config.database.as_ref());
    let built_at = database.and_then(|database| database.built_at).map(|time| time.seconds as f64);

    vec![
        Metric::gauge(
            "swarm_service_vulnerabilities",
            "Number of vulnerabilities of a service by severity. Exported by the leader only.",
        )
        .with_labels(["service", "severity"], findings),
        Metric::gauge(
            "swarm_service_unscanned_images",
            "Number of images of a service without a current scan. Exported by the leader only.",
        )
        .with_labels(["service"], unscanned),
        Metric::gauge(
            "swarm_scan_database_built_timestamp_seconds",
            "Time at which the vulnerability database was built.",
        )
        .with_optional_value(built_at),
    ]
}
