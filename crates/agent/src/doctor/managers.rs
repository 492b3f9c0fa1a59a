//! Problems of the node's session with the managers.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use swarm_api::time::UnixTime;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use tokio::time::Instant;

use super::Doctor;
use crate::assignment::Assignments;
use crate::tasks::status_queue::DeliveryProblems;

/// Duration after which failing status reports are flagged. Longer than a leader election.
const STATUS_FAILURE_THRESHOLD: Duration = Duration::from_secs(15);

const MANAGERS_UNREACHABLE: Kind =
    Kind::new("managers-unreachable", Severity::Error, "A node has no session with a manager.");
const TASK_STATUS_UNDELIVERED: Kind = Kind::new(
    "task-status-undelivered",
    Severity::Error,
    "The managers accept no task status from a node.",
);
const TASK_STATUS_REJECTED: Kind = Kind::new(
    "task-status-rejected",
    Severity::Error,
    "The managers rejected the status of a task.",
);

pub(super) struct ManagerSession;

impl Check<Doctor> for ManagerSession {
    fn kinds(&self) -> &'static [Kind] {
        &[MANAGERS_UNREACHABLE, TASK_STATUS_UNDELIVERED, TASK_STATUS_REJECTED]
    }

    fn check(&self, node: &Doctor, now: UnixTime, report: &mut Report) {
        let rejection = node.session.borrow().removal_reason.clone();
        if let Some(cause) = rejection {
            let remedy = "run 'swarmctl cluster leave' and then 'swarmctl join' on this machine";
            report.add(&MANAGERS_UNREACHABLE, Object::only("managers"), cause, remedy);
        } else if node.session.borrow().connection.is_none() {
            let identity = node.credentials.identity();
            report_no_session(identity.not_before..identity.not_after, now.into(), report);
        }

        let delivery = node.status_queue.problems();
        check_delivery(&delivery, &node.current_assignments(), Instant::now(), report);
    }
}

/// Reports the missing session. A clock that is far off fails every TLS handshake, so no other node
/// can compare it. The `validity` of the node's own certificate is the only evidence.
fn report_no_session(validity: Range<SystemTime>, now: SystemTime, report: &mut Report) {
    let mut cause = "no manager is reachable from this node, or they have no leader".to_owned();
    let mut remedy = "check that a majority of the managers are running and unlocked, and that \
                      their ports are reachable; if their addresses have changed, run 'swarmctl \
                      cluster set-managers ADDRESS' on this node"
        .to_owned();

    if !validity.contains(&now) {
        let state = if now < validity.start { "is not valid yet" } else { "has expired" };
        cause = format!("{cause}; by this node's clock, its certificate {state}");
        remedy = format!("check this node's date; if it is correct, {remedy}");
    }
    report.add(&MANAGERS_UNREACHABLE, Object::only("managers"), cause, remedy);
}

fn check_delivery(
    delivery: &DeliveryProblems,
    assignments: &Assignments,
    now: Instant,
    report: &mut Report,
) {
    if let Some((since, reason)) = &delivery.failing
        && now.duration_since(*since) > STATUS_FAILURE_THRESHOLD
    {
        let secs = now.duration_since(*since).as_secs();
        let object = Object::only("task status updates");
        let cause =
            format!("the managers have accepted no update from this node for {secs} s: {reason}");
        // `caused_by` refers to a problem by its kind and its object's ID. The `managers` object
        // is the only one of its type, so its ID is empty.
        let managers_id = "";
        report
            .add(&TASK_STATUS_UNDELIVERED, object, cause, "check the swarmd log on this node")
            .caused_by(&MANAGERS_UNREACHABLE, managers_id);
    }

    for (id, reason) in &delivery.rejected {
        if assignments.tasks.contains_key(id) {
            let cause = format!("the managers rejected the latest status: {reason}");
            let remedy = "remove or redeploy the service";
            report.add(&TASK_STATUS_REJECTED, Object::named("task", id.as_str()), cause, remedy);
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::id::IdBuf;

    use super::*;

    #[test]
    fn names_the_clock_only_if_it_invalidates_the_certificate() {
        let day = |number: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(number * 86_400);
        for (today, ending) in [(30, "not valid yet"), (150, "no leader"), (500, "has expired")] {
            let mut report = Report::default();
            report_no_session(day(100)..day(190), day(today), &mut report);
            assert!(report.problems[0].cause.ends_with(ending), "day {today}");
        }
    }

    #[test]
    fn reports_lasting_failures_and_rejections_of_assigned_tasks() {
        let start = Instant::now();
        let mut delivery =
            DeliveryProblems { failing: Some((start, "no".into())), ..Default::default() };
        delivery.rejected.insert(IdBuf::new("t1"), "too large".into());
        let mut assignments = Assignments::default();
        let mut report = Report::default();

        check_delivery(&delivery, &assignments, start + STATUS_FAILURE_THRESHOLD, &mut report);
        assert!(report.problems.is_empty());

        assignments.tasks.insert(IdBuf::new("t1"), Default::default());
        check_delivery(&delivery, &assignments, start + Duration::from_secs(40), &mut report);
        assert!(report.problems[0].cause.ends_with("for 40 s: no"));
        assert_eq!(report.problems[1].subject(), "task t1");
    }
}
