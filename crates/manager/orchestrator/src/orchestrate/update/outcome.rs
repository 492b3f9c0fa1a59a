//! Update outcomes: completed, paused or rolled back.

use std::ops::ControlFlow;
use std::time::Duration;

use swarm_api::id::IdBuf;
use swarm_api::object::Stored;
use swarm_api::service::defaults;
use swarm_api::time::to_std_or;
use swarm_api::{
    DeployOutcome, DeployResult, FailureAction, RequestVerdict, Service, Task, TaskState,
    UpdateState,
};
use swarm_spec::volume::accept;
use swarm_spec::volume::claim::{self, Claim};

use super::slot::SlotUpdate;
use super::status::{pause_until_ready, set_status, stop_first_suffix};
use super::{RollingUpdate, running_since};
use crate::orchestrate::{dependents, reference};
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::revision;
use crate::slot::restart_policy::is_finished;
use crate::slot::{self_terminated, status_time};
use crate::volume::effect::{Acceptance, Change};

impl RollingUpdate<'_> {
    /// Pauses the update when only slots that cannot be retried remain.
    pub fn pause(&self, pass: &mut Pass<'_>, slot_name: &str) {
        let (state, operation) = self.paused_state();
        let message = format!(
            "{operation} paused: the new task of {slot_name} failed and its restart policy allows \
             no retry; the old task keeps running"
        );
        set_status(pass, self.service.clone(), state, &message);
    }

    /// Completes the update once the monitor period of the last new task has elapsed.
    pub fn finish(&self, pass: &mut Pass<'_>, slots: &[SlotUpdate], wakeup: &mut WakeupTime) {
        let running = slots.iter().flat_map(|s| &s.attempts).filter(|t| !t.is_terminal());
        let last_started_at = running.map(running_since).max().unwrap_or(self.started_at);
        let done_at = last_started_at + self.monitor_period();
        if done_at > pass.now {
            return wakeup.request_at(done_at);
        }

        let (state, operation) = if self.rolling_back {
            (UpdateState::RollbackCompleted, "rollback")
        } else {
            (UpdateState::UpdateCompleted, "update")
        };
        let message = format!("{operation} completed{}", stop_first_suffix(pass, self.service));
        set_status(pass, self.service.clone(), state, &message);
    }

    fn monitor_period(&self) -> Duration {
        to_std_or(self.config.monitor.as_ref(), defaults::UPDATE_MONITOR)
    }

    /// Returns the ID of a failed task if the update exceeded its maximum failure ratio.
    pub fn check_failure_ratio(&self, slots: &[SlotUpdate]) -> Option<IdBuf<Task>> {
        if self.config.failure_action() == FailureAction::FailureContinue {
            return None;
        }

        let failed: Vec<&Task> =
            slots.iter().flat_map(|s| &s.attempts).filter(|t| self.is_failure(t)).collect();
        // The ratio is relative to all slots that the update has replaced or has yet to replace.
        let total =
            slots.iter().filter(|s| s.needs_update || !s.attempts.is_empty()).count().max(1);
        #[expect(clippy::cast_precision_loss, reason = "counts are far below 2^24")]
        let ratio = failed.len() as f32 / total as f32;
        if ratio > self.config.max_failure_ratio {
            failed.last().map(|task| task.id().to_owned())
        } else {
            None
        }
    }

    /// Returns whether the task terminated unexpectedly, before running or within the monitor
    /// period.
    fn is_failure(&self, task: &Task) -> bool {
        if !self_terminated(task) || is_finished(task) {
            return false;
        }
        if task.state() == TaskState::Rejected {
            return true;
        }

        // A task without a start time has failed before it ran.
        let Some(started_at) = &task.running_since else { return true };
        let run_time = status_time(task).saturating_duration_since(started_at.into());
        run_time <= self.monitor_period()
    }

    /// Applies the failure action if too many tasks are late. Breaks if the update must not advance.
    pub fn check_late_tasks(&self, pass: &mut Pass<'_>, slots: &[SlotUpdate]) -> ControlFlow<()> {
        let tasks = || slots.iter().flat_map(|slot| &slot.up_to_date_tasks);
        let Some(task) = self.service.late_task(tasks()) else { return ControlFlow::Continue(()) };

        let ratio = tasks().filter(|task| task.is_late()).count() as f32 / slots.len() as f32;
        if self.config.failure_action() == FailureAction::FailureContinue
            || ratio <= self.config.max_failure_ratio
        {
            return ControlFlow::Continue(());
        }

        let reason = format!("because {}", task.describe_late());
        if self.rolls_back() && self.may_roll_back_for(task) {
            start_rollback(pass, self.service.clone(), &reason);
        } else {
            let (state, operation) = self.paused_state();
            let mut message = format!(
                "{operation} paused {reason}; the {operation} continues if the task becomes ready"
            );
            if self.rolls_back() && !task.is_being_rechecked() {
                message += "; the service was not rolled back, because it writes to a managed \
                            volume and may be migrating its data";
            }
            pause_until_ready(pass, self.service, state, &message);
        }
        ControlFlow::Break(())
    }

    /// Returns whether a rollback is a safe remedy for the late `task`.
    fn may_roll_back_for(&self, task: &Task) -> bool {
        // A new task may be late because it is migrating its data, and must not be stopped.
        if !task.is_being_rechecked() {
            return !claim::first_slot_claims(self.service).iter().any(Claim::is_stateful);
        }

        // A setting of the cluster can change the routes of Traefik labels. The previous spec is then
        // unrelated to the failure.
        let Some(spec) = &self.service.spec else { return false };
        self.service.previous_spec.as_ref().is_some_and(|previous| {
            previous.routes != spec.routes
                || previous.endpoint != spec.endpoint
                || previous.annotations != spec.annotations
        })
    }

    /// Acts on the leader's verdict on the responses of the new tasks. Breaks if the update must not
    /// advance. The next verdict changes the service, which causes another pass.
    pub fn check_requests(&self, pass: &mut Pass<'_>) -> ControlFlow<()> {
        if self.service.request_check().verdict() == RequestVerdict::Suspect {
            return ControlFlow::Break(());
        }

        match self.service.request_failure() {
            Some(failure) if self.config.failure_action() != FailureAction::FailureContinue => {
                self.roll_back_or_pause(pass, &format!("because {failure}"));
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        }
    }

    /// Handles a failure of the update: starts a rollback if configured and possible, and otherwise
    /// pauses it. `reason` completes the status message, as in "update paused because ...".
    pub fn roll_back_or_pause(&self, pass: &mut Pass<'_>, reason: &str) {
        let service = self.service.clone();
        if self.rolls_back() {
            return start_rollback(pass, service, reason);
        }

        let (state, operation) = self.paused_state();
        set_status(pass, service, state, &format!("{operation} paused {reason}"));
    }

    /// Returns whether a failure starts a rollback. A restart for a dependency has not changed the
    /// spec, so a rollback would instead undo the user's last update.
    fn rolls_back(&self) -> bool {
        !self.rolling_back
            && self.config.failure_action() == FailureAction::FailureRollback
            && !dependents::is_dependency_restart(self.service)
            && self.service.previous_spec.is_some()
    }

    /// Returns the state after a pause, and the name of the paused operation.
    fn paused_state(&self) -> (UpdateState, &'static str) {
        if self.rolling_back {
            (UpdateState::RollbackPaused, "rollback")
        } else {
            (UpdateState::UpdatePaused, "update")
        }
    }
}

/// Restores the previous spec, or pauses the update if that spec refers to a removed object,
/// violates the trust policy, has a route or a port that now has another owner, or has an effect on
/// data that nobody has accepted.
pub fn start_rollback(pass: &mut Pass<'_>, mut service: Service, reason: &str) {
    let Some(previous) = service.previous_spec.clone() else { return };
    let obstacle = reference::find_missing(pass, &previous)
        .or_else(|| reference::find_untrusted(pass, &service, &previous));
    if let Some(obstacle) = obstacle {
        let message = format!("update paused {reason}; cannot roll back: {obstacle}");
        return set_status(pass, service, UpdateState::UpdatePaused, &message);
    }

    let failed = service.clone();
    revision::roll_back_spec(&mut service, previous, pass.now.into());
    let acceptance = Acceptance { is_rollback: true, ..Acceptance::default() };
    let unaccepted = Change::of_service(pass.view, &service).unaccepted(&acceptance);
    if !unaccepted.is_empty() {
        let names = accept::format_list(&unaccepted.into_iter().map(|item| item.name).collect());
        let message = format!(
            "update paused {reason}; a rollback would affect the service's data: to allow that, run \
             'swarmctl service rollback --accept {names} {}'",
            service.name()
        );
        return set_status(pass, failed, UpdateState::UpdatePaused, &message);
    }

    revision::record_outcome(&mut service, &failed, rolled_back(pass, &failed, reason));
    if let Err(conflict) = super::routes::restore(pass, &failed, &mut service) {
        let message = format!("update paused {reason}; cannot roll back: {conflict}");
        return set_status(pass, failed, UpdateState::UpdatePaused, &message);
    }

    // `roll_back_spec` has made the failed spec the previous one. It must not remain as the target
    // of another rollback.
    service.previous_spec = None;
    service.canary = None;
    service.spec_version = std::mem::take(&mut service.previous_spec_version);
    // The restored version has run before, so it does not wait for its dependencies again.
    service.dependencies_met_version = Some(service.spec_version);
    set_status(
        pass,
        service,
        UpdateState::RollbackStarted,
        &format!("update rolled back {reason}"),
    );
}

/// Returns the outcome of the service's current spec, which is being rolled back for `reason`.
fn rolled_back(pass: &Pass<'_>, service: &Service, reason: &str) -> DeployOutcome {
    let tasks = pass.tasks_of_service(service.id()).filter(|task| service.is_current_task(task));
    let failed = tasks.filter(|task| self_terminated(task)).max_by_key(|task| status_time(task));

    // Tasks that are late or fail their requests keep running.
    let late = service.late_task(pass.tasks_of_service(service.id()));
    let request_failure = service.request_failure();
    let serving = service.newest_running_task(pass.tasks_of_service(service.id()));
    let logged = late.or(failed).or(serving.filter(|_| request_failure.is_some()));

    DeployOutcome {
        result: DeployResult::RolledBack.into(),
        reason: match (late, failed) {
            (Some(task), _) => task.describe_late(),
            (None, Some(task)) if service.canary.is_none() => task.describe_failure(),
            _ => request_failure.unwrap_or_else(|| reason.to_owned()),
        },
        finished_at: Some(pass.now.into()),
        service_id: service.id.clone(),
        task_id: logged.map(|task| task.id.clone()).unwrap_or_default(),
        verified: String::new(),
    }
}
