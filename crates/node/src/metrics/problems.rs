//! The numbers of problems.

use std::collections::BTreeMap;

use swarm_metrics::Metric;
use swarm_problem::{CHECK_FAILED, Problem};

use crate::problems::node_kinds;

/// Counts the problems by code and severity.
pub fn metric(problems: &[Problem]) -> Metric {
    let mut node_codes = vec![CHECK_FAILED.code];
    node_codes.extend(node_kinds().iter().map(|(kind, _)| kind.code));

    let mut counts = BTreeMap::<[&str; 2], f64>::new();
    for problem in problems {
        // A worker must not create time series, or raise the alerts of the cluster.
        let code = problem.code.as_str();
        let is_trusted = problem.node_id.is_empty() || node_codes.contains(&code);
        let code = if is_trusted { code } else { "other" };
        *counts.entry([code, problem.severity().name()]).or_default() += 1.0;
    }

    Metric::gauge("swarm_problems", "Number of problems. Exported by the leader only.")
        .with_labels(["code", "severity"], counts)
}
