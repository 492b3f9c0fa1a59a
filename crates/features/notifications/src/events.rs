//! Converts problems to notifications. A problem keeps its fingerprint for as long as it lasts, on
//! any leader. A recurrence has a new one, or follows a period without the problem.

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::digest::{SHA256, digest};
use swarm_api::time::UnixTime;
use swarm_api::{AuditBatch, Node, Notification, Task};
use swarm_control::service::problems::CRASH_LOOP_FAILURES;
use swarm_problem::{CHECK_FAILED, Checks, Depth, Problem};
use swarm_raft_store::{Change, View};

/// Maximum number of concurrent events. Each takes 8 bytes in every target.
const MAX_EVENTS: usize = 10_000;

/// The current problems that have an event type. Consequences are included, because a target may
/// not have selected the event of their cause.
pub(crate) struct Events {
    /// Notifications without an ID and time, by fingerprint.
    pub notifications: BTreeMap<u64, Notification>,
    /// Whether every check has finished.
    pub(crate) is_complete: bool,
}

impl Events {
    /// Runs the checks. Takes time linear in the number of tasks.
    pub async fn find(checks: &Checks<View>, view: &View, now: UnixTime) -> Self {
        Self::of(checks.notifying().run(view, now, Depth::Checks).await.problems)
    }

    fn of(problems: Vec<Problem>) -> Self {
        let is_complete = problems.iter().all(|problem| problem.code != CHECK_FAILED.code);
        let notifications = problems.into_iter().filter_map(to_notification).take(MAX_EVENTS);
        Self { notifications: notifications.collect(), is_complete }
    }

    /// Returns the sorted fingerprints that a target must remember, given those that it knows.
    pub fn fingerprints(&self, known: &[u64]) -> Vec<u64> {
        let mut fingerprints: BTreeSet<u64> = self.notifications.keys().copied().collect();
        // The problems of a failed check have not ended, and must not be sent again later.
        if !self.is_complete {
            fingerprints.extend(known.iter().take(MAX_EVENTS));
        }
        fingerprints.into_iter().collect()
    }
}

/// Returns the fingerprint and the notification of a problem, or `None` if it has no event type.
fn to_notification(problem: Problem) -> Option<(u64, Notification)> {
    let event = problem.event?;
    let key = format!("{}/{}/{}", problem.event().name(), problem.object_id(), problem.occurrence);
    let hash = digest(&SHA256, key.as_bytes());
    let fingerprint = u64::from_be_bytes(*hash.as_ref().first_chunk()?);

    let object = problem.object?;
    let notification = Notification {
        event,
        kind: object.kind,
        name: object.name,
        stack: object.stack,
        message: problem.cause,
        ..Notification::default()
    };
    Some((fingerprint, notification))
}

/// Returns whether a change can start or end a problem that has an event type.
pub fn is_relevant(change: &Change) -> bool {
    if let Some(task) = change.object::<Task>() {
        task.has_failed() || task.consecutive_failures >= CRASH_LOOP_FAILURES
    } else if let Some(node) = change.object::<Node>() {
        node.is_down() || change.old().is_some_and(Node::is_down)
    } else {
        change.object::<AuditBatch>().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_check_does_not_end_known_problems() {
        let failed = Problem { code: CHECK_FAILED.code.into(), ..Problem::default() };
        assert_eq!(Events::of(vec![failed]).fingerprints(&[7]), [7]);
        assert!(Events::of(Vec::new()).fingerprints(&[7]).is_empty());
    }
}
