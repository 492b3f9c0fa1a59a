//! Problems of the node's HTTP proxy.

use super::Findings;
use crate::assignment::Assignments;
use crate::http_proxy::Report;

const SUBJECT: &str = "HTTP proxy";

pub(super) fn check(report: &Report, assignments: &Assignments) -> Findings {
    let mut findings = Findings::default();
    if assignments.http.settings.is_none() {
        return findings;
    }
    findings.count_check("HTTP proxy");
    for error in &report.errors {
        let remedy = "if another program uses a port, stop it or change the HTTP ports or nodes \
                      with 'swarmctl update'; otherwise, check the log of swarmd on that node";
        findings.add(SUBJECT, error.as_str(), remedy);
    }
    for error in &report.config_errors {
        findings.add(SUBJECT, error.as_str(), "correct the route, or the secret that it refers to");
    }
    findings
}
