//! Findings for the workloads that violate the trust policy.

use std::time::Duration;

use swarm_api::{Finding, GetTrustStatusRequest, GetTrustStatusResponse, TrustMode};

use super::Diagnosis;
use crate::{Client, call};

/// Longer than the managers wait for nodes and registries.
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);

/// Adds the violations of the trust policy to `diagnosis`.
pub(super) async fn check(client: &Client, diagnosis: &mut Diagnosis) {
    let client = client.clone().with_attempt_timeout(STATUS_TIMEOUT);
    match call!(client, get_trust_status, GetTrustStatusRequest {}) {
        Ok(status) => record(status, diagnosis),
        Err(error) => diagnosis.report.skipped_checks.push(format!("trust policy: {error}")),
    }
}

/// Records violations of enforced rules as findings, and the others as notes.
fn record(status: GetTrustStatusResponse, Diagnosis { report, notes }: &mut Diagnosis) {
    report
        .skipped_checks
        .extend(status.warnings.iter().map(|text| format!("trust policy: {text}")));
    for violation in status.violations {
        let subject = match violation.node.as_str() {
            "" => format!("service {}", violation.name),
            node => format!("container {} on {node}", violation.name),
        };
        let problem = format!(
            "image {} violates the trust policy rule for {}: {}",
            violation.image, violation.rule, violation.problem
        );
        if violation.mode() == TrustMode::Warn {
            notes.push(format!("{subject}: {problem}"));
        } else {
            let remedy = "replace the image with one that 'swarmctl trust policy test' allows";
            report.findings.push(Finding { subject, problem, remedy: remedy.into() });
        }
    }
}
