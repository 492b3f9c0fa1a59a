//! The outcome of a service's current spec. Histories, stacks, GitOps, problems and notifications
//! all use this one judgment.

use swarm_api::object::Stored;
use swarm_api::rollout_status::State;
use swarm_api::time::{UnixTime, to_std_or};
use swarm_api::{
    DeployOutcome, DeployResult, Service, Task, TaskState, UpdateState, defaults, sanitize,
};
use swarm_raft_store::View;

use super::{crash_loop, service_status};

/// Returns the outcome of the spec that the service has now. After an automatic rollback, that is
/// the restored spec; see [`of_rolled_back`] for the one that has failed.
pub fn of_service(view: &View, service: &Service, now: UnixTime) -> DeployOutcome {
    // The runs of a cron job are not part of its deployment.
    if service.schedule().is_some() {
        return DeployOutcome::new(DeployResult::Succeeded);
    }

    let status = service_status(view, service);
    let rollout = status.rollout.unwrap_or_default();
    if matches!(rollout.state(), State::Paused | State::Failed) {
        let task = last_failed(view, service);
        let reason = match task {
            Some(task) if rollout.state() == State::Paused && service.canary.is_none() => {
                let is_rollback = service.update_state() == UpdateState::RollbackPaused;
                let operation = if is_rollback { "rollback" } else { "update" };
                format!("{operation} paused: {}", task.describe_failure())
            }
            _ => rollout.reason,
        };
        return failure(service, reason, task, now);
    }
    if let Some(crash_loop) = crash_loop::find(view, service, now) {
        return failure(service, crash_loop.describe(), Some(crash_loop.last), now);
    }

    let has_converged = matches!(rollout.state(), State::Converged | State::RolledBack)
        && (service.is_job() || rollout.done >= rollout.total);
    let finished_at = monitored_until(view, service);
    if has_converged && finished_at.is_none_or(|time| time <= now) {
        let finished_at = finished_at.map(Into::into);
        return DeployOutcome { finished_at, ..DeployOutcome::new(DeployResult::Succeeded) };
    }

    let error = status.errors.into_iter().next();
    let reason = error.map_or(rollout.reason, |error| error.message);
    DeployOutcome { reason, ..DeployOutcome::new(DeployResult::Deploying) }
}

/// Returns the outcome of the spec from which the service is or was last rolled back, unless it has
/// been updated since.
pub fn of_rolled_back(service: &Service) -> Option<DeployOutcome> {
    use UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};

    let status = service.update_status.as_ref()?;
    if !matches!(status.state(), RollbackStarted | RollbackPaused | RollbackCompleted) {
        return None;
    }

    // An automatic rollback has recorded its cause, at the time at which it started.
    let replaced = service.history.last().filter(|last| last.replaced_at == status.started_at);
    let recorded = replaced.and_then(|revision| revision.outcome.clone());
    Some(recorded.filter(|outcome| outcome.result().is_failure()).unwrap_or_else(|| {
        DeployOutcome {
            reason: status.reason.clone(),
            finished_at: status.started_at,
            service_id: service.id.clone(),
            ..DeployOutcome::new(DeployResult::RolledBack)
        }
    }))
}

/// Returns the task with the current spec that has failed last.
pub fn last_failed<'v>(view: &'v View, service: &Service) -> Option<&'v Task> {
    let tasks = view.tasks_by_service(service.id()).filter(|task| service.is_current_task(task));
    tasks.filter(|task| crash_loop::has_exited(task)).max_by_key(|task| {
        // A process that exits with 0 is the cause only if no task has a real error.
        (task.has_failed(), task.created_index())
    })
}

fn failure(
    service: &Service,
    mut reason: String,
    task: Option<&Task>,
    now: UnixTime,
) -> DeployOutcome {
    sanitize::truncate_middle(&mut reason, sanitize::MAX_MESSAGE_LEN);
    DeployOutcome {
        result: DeployResult::Failed.into(),
        reason,
        finished_at: Some(now.into()),
        service_id: service.id.clone(),
        task_id: task.map(|task| task.id.clone()).unwrap_or_default(),
    }
}

/// Returns the time from which a converged service counts as stable, or `None` if it has no tasks
/// to monitor.
fn monitored_until(view: &View, service: &Service) -> Option<UnixTime> {
    if let Some(run) = service.latest_run() {
        return run.finished_at.map(UnixTime::from);
    }
    // The orchestrator has monitored the tasks of an update.
    if let Some(completed_at) = service.update_status.as_ref().and_then(|s| s.completed_at) {
        return Some(completed_at.into());
    }

    let running = view.tasks_by_service(service.id()).filter(|t| t.state() == TaskState::Running);
    let last_started_at =
        running.filter_map(|task| task.running_since.map(UnixTime::from)).max()?;
    let monitor = service.update_config().and_then(|config| config.monitor.as_ref());
    Some(last_started_at + to_std_or(monitor, defaults::UPDATE_MONITOR))
}
