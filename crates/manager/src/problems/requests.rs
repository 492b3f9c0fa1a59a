//! Reports services whose tasks are running but fail their requests, as the HTTP proxies count them.

use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{Service, TaskState};
use swarm_control::service::problems::{CRASH_LOOP, SERVICE_DEGRADED};
use swarm_control::service::symptoms::PORT_CLOSED;
use swarm_dispatcher::traffic::{RECENT_PERIOD, TrafficCounts};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use crate::leader::state::LeaderWatch;

/// Fewer errors can be those of one client that retries.
const MIN_ERRORS: u64 = 10;

const REQUESTS_FAILING: Kind = Kind::new(
    "requests-failing",
    Severity::Warning,
    "The tasks of a service have failed most of the requests to its routes within the last minute.",
);

/// Reads the traffic from the leader's memory, so it finds nothing on other managers.
pub(crate) struct FailingRequests(pub LeaderWatch);

impl Check<View> for FailingRequests {
    fn kinds(&self) -> &'static [Kind] {
        &[REQUESTS_FAILING]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        let traffic = self.0.borrow().services().map(|services| services.dispatcher.traffic());
        let Some(traffic) = traffic else { return };

        for service in view.all::<Service>().filter(|service| service.is_routed()) {
            let counts = traffic.recent_counts(service);
            if is_failing(&counts) {
                report_service(view, service, &counts, report);
            }
        }
    }
}

fn is_failing(counts: &TrafficCounts) -> bool {
    counts.errors >= MIN_ERRORS && counts.errors > counts.requests / 2
}

fn report_service(view: &View, service: &Service, counts: &TrafficCounts, report: &mut Report) {
    // The proxies do not count by task. During an update, the newest one is the likely cause.
    let newest = view
        .tasks_by_service(service.id())
        .filter(|task| task.should_run() && task.state() == TaskState::Running)
        .max_by_key(|task| task.created_index());
    let Some(task) = newest else { return };

    let cause = format!(
        "{} of {} requests in the last {}s have failed with status 5xx or without a response",
        counts.errors,
        counts.requests,
        RECENT_PERIOD.as_secs()
    );
    let remedy = format!(
        "correct what 'swarmctl service logs {}' names, or roll back if a release is the cause",
        service.name()
    );
    report
        .add(&REQUESTS_FAILING, Object::of(service), cause, remedy)
        .log_of(&task.id)
        .caused_by(&CRASH_LOOP, &service.id)
        .caused_by(&SERVICE_DEGRADED, &service.id)
        .caused_by(&PORT_CLOSED, &service.id);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needs_several_errors_and_a_majority() {
        for (requests, errors, expected) in
            [(0, 0, false), (9, 9, false), (10, 10, true), (1000, 500, false), (1000, 501, true)]
        {
            let counts = TrafficCounts { requests, errors, ..TrafficCounts::default() };
            assert_eq!(is_failing(&counts), expected, "{errors} of {requests}");
        }
    }
}
