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
    let strictest_modes = view.all::<Service>().filter_map(|service| {
        evaluator.service_violations(service).iter().map(|violation| violation.mode).min()
    });
    count_by_key(strictest_modes)
}

fn vulnerabilities(scrape: &Scrape, inventory: &Inventory) -> Vec<Metric> {
    let services = if scrape.is_leader { inventory.metrics(&scrape.view) } else { Vec::new() };
    let mut findings = Vec::new();
    for service in &services {
        let Some(counts) = service.counts else { continue };
        for (index, count) in (0_i32..).zip(counts) {
            if let Ok(severity) = VulnerabilitySeverity::try_from(index) {
                findings.push(([service.name.as_str(), severity.as_str()], f64::from(count)));
            }
        }
    }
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
