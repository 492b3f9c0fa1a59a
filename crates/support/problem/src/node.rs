//! The contract for the problems that nodes report about themselves. Nodes are not trusted.

use std::time::Duration;

use swarm_api::Node;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;

use crate::report::{MAX_TEXT_LEN, single_line};
use crate::{Kind, Object, Problem, Severity, list};

/// Interval at which a node runs its checks and reports the result to the leader.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Age from which a report is no evidence of health.
pub const MAX_REPORT_AGE: Duration = Duration::from_secs(90);

/// Maximum number of problems of one node.
const MAX_PROBLEMS: usize = 100;
/// Maximum number of those that have the same code.
const MAX_PER_CODE: usize = 10;
/// Maximum length of a code, or of the kind or name of an object, in bytes.
const MAX_NAME_LEN: usize = 200;

pub const NODE_DOWN: Kind =
    Kind::new("node-down", Severity::Error, "The managers receive no heartbeats from a node.");
pub const NODE_CLONED: Kind = Kind::new(
    "node-cloned",
    Severity::Error,
    "A second machine uses the identity of a node, and is rejected.",
);
pub const CLUSTER_REVERTED: Kind = Kind::new(
    "cluster-reverted",
    Severity::Error,
    "The managers have lost changes that a node has seen, and no admin has acknowledged that.",
);
pub const CLOCK_SKEW: Kind = Kind::new(
    "clock-skew",
    Severity::Warning,
    "The clocks of two nodes differ by more than two seconds.",
);
pub const NODE_NOT_REPORTING: Kind = Kind::new(
    "node-not-reporting",
    Severity::Unknown,
    "The leader has no recent results of the checks of a node.",
);

/// Returns the problems that a node sends to the leader or a peer.
pub fn outgoing(problems: Vec<Problem>) -> Vec<Problem> {
    list::abbreviate(list::root_causes(problems), MAX_PER_CODE)
}

/// Bounds and escapes the problems received at `now` from the authenticated node `node_id`. They
/// cannot refer to a stored object, or be new occurrences, which are notified at once.
pub fn incoming(problems: &[Problem], node_id: &Id<Node>, now: UnixTime) -> Vec<Problem> {
    let mut accepted = Vec::new();
    for problem in problems.iter().take(MAX_PROBLEMS) {
        let object = problem.object.as_ref().map(|object| {
            let kind = single_line(&object.kind, MAX_NAME_LEN);
            Object::named(&kind, single_line(&object.name, MAX_NAME_LEN))
        });
        let started_at = problem.started_at.as_ref().map_or(now, UnixTime::from);
        let redacted_cause = problem.redacted_cause.as_deref();

        accepted.push(Problem {
            code: single_line(&problem.code, MAX_NAME_LEN),
            severity: problem.severity().into(),
            object,
            cause: single_line(&problem.cause, MAX_TEXT_LEN),
            redacted_cause: redacted_cause.map(|cause| single_line(cause, MAX_NAME_LEN)),
            remedy: single_line(&problem.remedy, MAX_TEXT_LEN),
            started_at: Some(started_at.min(now).into()),
            node_id: node_id.into(),
            admin_only: problem.admin_only,
            ..Problem::default()
        });
    }
    accepted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_reports_only_bounded_problems_about_itself() {
        let forged = Problem {
            node_id: "m1".into(),
            object: Some(Object { id: "m1".into(), ..Object::default() }),
            cause: "\x1b\n".repeat(MAX_TEXT_LEN),
            occurrence: "1".into(),
            ..Problem::default()
        };

        let accepted = incoming(&vec![forged; 2 * MAX_PROBLEMS], Id::new("w1"), UnixTime::EPOCH);

        assert_eq!(accepted.len(), MAX_PROBLEMS);
        let problem = &accepted[0];
        assert_eq!(
            (problem.node_id.as_str(), problem.object_id(), problem.occurrence.as_str()),
            ("w1", "", "")
        );
        assert!(problem.cause.len() <= MAX_TEXT_LEN && !problem.cause.contains(char::is_control));
    }
}
