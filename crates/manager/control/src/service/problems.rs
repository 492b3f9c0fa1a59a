//! Problems of services, their deployments and their job runs.

use std::collections::BTreeSet;

use swarm_api::object::Stored;
use swarm_api::rollout_status::State;
use swarm_api::time::UnixTime;
use swarm_api::{EventType, RunState, Service, Task, UpdateState};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;
use swarm_spec::volume_credentials::REDACTED;

use crate::status::{service_status, task_counts};

/// Number of consecutive failures in one slot after which a deployment counts as failed.
pub const CRASH_LOOP_FAILURES: u32 = 3;

pub const SERVICE_DEGRADED: Kind = Kind::new(
    "service-degraded",
    Severity::Error,
    "A service has fewer running tasks than it should.",
);
const HOST_USER_NAMESPACE: Kind = Kind::new(
    "host-user-namespace",
    Severity::Note,
    "A service has fallen back to the user namespace of the host.",
);

/// Reports services that lack running tasks or a private user namespace.
pub struct RunningTasks;

impl Check<View> for RunningTasks {
    fn kinds(&self) -> &'static [Kind] {
        &[SERVICE_DEGRADED, HOST_USER_NAMESPACE]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for service in view.all::<Service>() {
            let counts = task_counts(view, service);
            if !service.is_job() && counts.running < counts.desired {
                let cause = format!("{} of {} tasks running", counts.running, counts.desired);
                report.add(&SERVICE_DEGRADED, Object::of(service), cause, remedy(service));
            }

            let tasks = view.tasks_by_service(service.id()).filter(|task| task.should_run());
            let reasons: BTreeSet<_> = tasks.filter_map(|task| task.userns_fallback()).collect();
            for reason in reasons {
                let cause = format!("uses the host user namespace: {reason}");
                report.add(&HOST_USER_NAMESPACE, Object::of(service), cause, remedy(service));
            }
        }
    }
}

const JOB_FAILED: Kind = Kind::new("job-failed", Severity::Error, "The last run of a job failed.")
    .notifies(EventType::JobFailed);
const EARLIER_JOB_RUN_FAILED: Kind = Kind::new(
    "earlier-job-run-failed",
    Severity::Event,
    "A run of a job failed, and another has started since.",
)
.notifies(EventType::JobFailed);

/// Reports each failed run in the history of a job.
pub struct JobRuns;

impl Check<View> for JobRuns {
    fn kinds(&self) -> &'static [Kind] {
        &[JOB_FAILED, EARLIER_JOB_RUN_FAILED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for service in view.all::<Service>() {
            let Some(status) = &service.job_status else { continue };
            for run in status.runs.iter().filter(|run| run.state() == RunState::Failed) {
                let is_last = status.runs.last() == Some(run);
                let kind = if is_last { JOB_FAILED } else { EARLIER_JOB_RUN_FAILED };
                let cause = format!("run {} failed: {}", run.iteration, run.message);
                report
                    .add(&kind, Object::of(service), cause, remedy(service))
                    .occurrence(run.iteration)
                    .redacted(format!("run {} failed: {REDACTED}", run.iteration));
            }
        }
    }
}

const DEPLOY_FAILED: Kind = Kind::new(
    "deploy-failed",
    Severity::Event,
    "The update of a service was paused, or its tasks kept failing.",
)
.notifies(EventType::DeployFailed);
const SERVICE_ROLLED_BACK: Kind =
    Kind::new("service-rolled-back", Severity::Event, "A service was rolled back.")
        .notifies(EventType::Rollback);

/// Reports failed updates and rollbacks of services other than jobs.
pub struct Deployments;

impl Check<View> for Deployments {
    fn kinds(&self) -> &'static [Kind] {
        &[DEPLOY_FAILED, SERVICE_ROLLED_BACK]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        use UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};

        for service in view.all::<Service>().filter(|service| service.job_status.is_none()) {
            if let Some(status) = &service.update_status
                && matches!(status.state(), RollbackStarted | RollbackPaused | RollbackCompleted)
            {
                report
                    .add(&SERVICE_ROLLED_BACK, Object::of(service), &status.reason, remedy(service))
                    .occurrence(status.started_index);
            }

            if let Some(cause) = deploy_failure(view, service) {
                report
                    .add(&DEPLOY_FAILED, Object::of(service), cause, remedy(service))
                    .occurrence(service.spec_version);
            }
        }
    }
}

/// Returns the reason why the current spec of a service will not converge without intervention.
fn deploy_failure(view: &View, service: &Service) -> Option<String> {
    let tasks: Vec<&Task> =
        view.tasks_by_service(service.id()).filter(|task| service.is_current_task(task)).collect();
    let last_failure =
        tasks.iter().copied().filter(|task| task.has_failed()).max_by_key(|task| task.version());
    if last_failure.is_none() && !service.is_update_paused() {
        return None;
    }

    let cause = last_failure.map(Task::describe_failure).unwrap_or_default();
    let rollout = service_status(view, service).rollout?;
    match rollout.state() {
        State::Paused if !cause.is_empty() => Some(format!("{}: {cause}", rollout.reason)),
        State::Paused | State::Failed => Some(rollout.reason),
        _ if tasks.iter().any(|task| task.consecutive_failures >= CRASH_LOOP_FAILURES) => {
            Some(format!("tasks keep failing: {cause}"))
        }
        _ => None,
    }
}

fn remedy(service: &Service) -> String {
    format!("run 'swarmctl service ps {}' for details", service.name())
}
