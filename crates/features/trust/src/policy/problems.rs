//! Reports the workloads that violate the trust policy. This calls nodes and registries.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_api::{Node, TrustMode};
use swarm_control::ControlContext;
use swarm_problem::{Kind, Object, PROBE_TIMEOUT, Probe, Report, Severity};
use swarm_raft_store::View;
use swarm_rpc::WorkloadViolation;

use super::status;
use crate::admission::Admission;

/// Ends before the probe does, so that one silent node or registry does not hide all violations.
const TIMEOUT: Duration = PROBE_TIMEOUT.saturating_sub(Duration::from_secs(1));
const POLICY: &str = "trust policy";
const RETRY: &str = "resolve the cause, then run 'swarmctl doctor' again";

const TRUST_VIOLATION: Kind = Kind::new(
    "trust-violation",
    Severity::Error,
    "A running image violates an enforced rule of the trust policy.",
);
const TRUST_WARNING: Kind =
    Kind::new("trust-warning", Severity::Note, "A running image violates a rule that only warns.");
const TRUST_NOT_CHECKED: Kind = Kind::new(
    "trust-not-checked",
    Severity::Unknown,
    "Some workloads could not be compared with the trust policy.",
);

pub(crate) struct TrustViolations {
    pub context: ControlContext,
    pub admission: Admission,
}

impl Probe<View> for TrustViolations {
    fn kinds(&self) -> &'static [Kind] {
        &[TRUST_VIOLATION, TRUST_WARNING, TRUST_NOT_CHECKED]
    }

    fn probe<'a>(&'a self, view: &'a View) -> BoxFuture<'a, Report> {
        Box::pin(async move {
            let mut report = Report::default();
            match status::get_within(&self.context, &self.admission, TIMEOUT).await {
                Ok(status) => {
                    for violation in &status.violations {
                        add_violation(violation, &mut report);
                    }
                    add_unchecked(view, &status.warnings, &mut report);
                }
                Err(error) => {
                    report.add(&TRUST_NOT_CHECKED, Object::only(POLICY), error.to_string(), RETRY);
                }
            }
            report
        })
    }
}

fn add_violation(violation: &WorkloadViolation, report: &mut Report) {
    let kind = if violation.mode() == TrustMode::Warn { TRUST_WARNING } else { TRUST_VIOLATION };
    let object = match violation.node.as_str() {
        "" => Object::named("service", &violation.name),
        node => Object::named("container", format!("{} on {node}", violation.name)),
    };
    let cause = format!(
        "image {} violates the trust policy rule for {}: {}",
        violation.image, violation.rule, violation.problem
    );
    let remedy = "replace the image with one that 'swarmctl trust policy test' allows";
    report.add(&kind, object, cause, remedy);
}

fn add_unchecked(view: &View, warnings: &[String], report: &mut Report) {
    // Each down node causes one warning, and is already a problem.
    let down_nodes = view.all::<Node>().filter(|node| node.is_down()).count();
    if warnings.len() > down_nodes {
        report.add(&TRUST_NOT_CHECKED, Object::only(POLICY), warnings.join("; "), RETRY);
    }
}
