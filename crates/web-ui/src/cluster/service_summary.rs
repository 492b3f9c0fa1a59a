//! A service together with its tasks and the status that the managers computed for it.

use swarm_api::rollout_status::State;
use swarm_api::{RolloutStatus, Service, ServiceCounts, Task, TaskError, UpdateState};

use super::ClusterState;

/// The data that pages display about a service.
#[derive(Debug)]
pub struct ServiceSummary<'a> {
    pub service: &'a Service,
    /// Tasks of the service, newest first.
    pub tasks: &'a [&'a Task],
    pub counts: ServiceCounts,
    /// Whether fewer tasks are running than desired.
    pub is_degraded: bool,
    /// Reasons why tasks are not running.
    pub errors: &'a [TaskError],
    /// Cause of a problem that the counts and the errors do not show.
    pub problem: Option<&'a str>,
    rollout: Option<&'a RolloutStatus>,
}

impl<'a> ServiceSummary<'a> {
    /// Looks up the status of `service`.
    pub fn new(cluster: &'a ClusterState, service: &'a Service, tasks: &'a [&'a Task]) -> Self {
        let status = cluster.statuses.get(&service.id);
        let has_errors =
            status.is_some_and(|status| status.errors.iter().any(|error| !error.is_progress));
        let problem = cluster.service_problems.get(&service.id).filter(|_| !has_errors);
        Self {
            problem: problem.map(String::as_str),
            service,
            tasks,
            counts: status.and_then(|status| status.counts).unwrap_or_default(),
            is_degraded: status.is_some_and(|status| status.degraded),
            errors: status.map_or(&[], |status| &status.errors),
            rollout: status.and_then(|status| status.rollout.as_ref()),
        }
    }

    /// Returns whether a task is not running for another reason than a normal start.
    pub fn has_task_errors(&self) -> bool {
        self.errors.iter().any(|error| !error.is_progress)
    }

    /// Describes the rollout if an update is in progress, or if it was paused, was rolled back or
    /// failed.
    pub fn update_summary(&self) -> Option<String> {
        let rollout = self.rollout?;
        let progress = format!("{} of {} done", rollout.done, rollout.total);
        let is_updating = self.service.update_state() == UpdateState::Updating;

        match rollout.state() {
            State::Progressing if is_updating => Some(format!("updating, {progress}")),
            State::Progressing | State::Converged => None,
            State::RollingBack => Some(format!("rolling back, {progress}")),
            State::RolledBack => Some("rolled back".to_owned()),
            State::Paused | State::Failed => Some(rollout.reason.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{ServiceStatus, UpdateStatus};

    use super::*;

    #[test]
    fn update_summary_reports_progress() {
        let status = UpdateStatus { state: UpdateState::Updating.into(), ..Default::default() };
        let service = Service { update_status: Some(status), ..Service::default() };
        let rollout = Some(RolloutStatus { done: 1, total: 2, ..RolloutStatus::default() });
        let mut cluster = ClusterState::default();
        let status = ServiceStatus { rollout, ..ServiceStatus::default() };
        cluster.objects.statuses.insert(service.id.clone(), status);
        let summary = ServiceSummary::new(&cluster, &service, &[]).update_summary();
        assert_eq!(summary.as_deref(), Some("updating, 1 of 2 done"));
    }
}
