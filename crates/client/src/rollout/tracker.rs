//! Follows the rollout status of one service over time. Performs no I/O.
//!
//! The manager reports whether a rollout has converged or failed. The tracker adds the conditions
//! that depend on the start of the wait: tasks must answer within the ready timeout, must remain
//! running for the monitor period, and must not fail repeatedly.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_api::object::Stored;
use swarm_api::rollout_status::State;
use swarm_api::service::defaults;
use swarm_api::service::slot::{self, Slots};
use swarm_api::text::duration;
use swarm_api::time::UnixTime;
use swarm_api::{
    RestartCondition, RolloutStatus, Service, Task, TaskState, UpdateState, Volume,
    VolumeOperation, VolumePhase,
};

use super::progress::{Progress, Slot, Status, WaitTarget};
use super::superseded::OwnChange;
use crate::volume::FailedMoves;

/// Number of failures in one slot after which the wait fails.
const MAX_SLOT_FAILURES: usize = 3;

/// Service state reported by the manager at one point in time.
pub struct Observation<'a> {
    pub service: &'a Service,
    pub rollout: &'a RolloutStatus,
    /// Tasks with the current spec version.
    pub tasks: &'a [&'a Task],
    /// Managed volumes that the service mounts.
    pub volumes: &'a [&'a Volume],
    /// Time elapsed since the start of the wait.
    pub elapsed: Duration,
    /// The client's clock, which is compared only with the start of a task.
    pub now: UnixTime,
}

/// State carried between observations of a service.
#[derive(Debug, Default)]
pub struct Tracker {
    rollback_requested: bool,
    verify_stability: bool,
    awaits_scheduled_run: bool,
    /// `None` unless the wait judges a deployment.
    own_change: Option<OwnChange>,
    /// The last reported reason why a running task does not answer, and the elapsed time of the wait
    /// since which one has not.
    unanswered: Option<(String, Duration)>,
    /// IDs of the tasks that existed at the start of the wait. Their failures alone do not fail the
    /// wait, because the cause may have been fixed since.
    initial_task_ids: Option<BTreeSet<String>>,
    /// Elapsed time of the wait at which all tasks were first seen running. Reset if a task stops.
    stable_since: Option<Duration>,
    rolling_back: bool,
    /// Failures already reported. Identical failures of a slot are reported once.
    reported_failures: BTreeSet<String>,
    /// IDs of the tasks whose failures are in `reported_failures`.
    failed_task_ids: BTreeSet<String>,
    /// Most recent reason for which the update was waiting.
    last_reason: String,
    failed_moves: FailedMoves,
    /// The ID of the task that has waited longest for its first node, and the elapsed time of the
    /// wait at which it was first seen.
    pending: Option<(String, Duration)>,
}

impl Tracker {
    /// Creates the initial state for `target`.
    pub fn new(target: &WaitTarget) -> Self {
        Self {
            rollback_requested: target.rolling_back,
            rolling_back: target.rolling_back,
            verify_stability: target.verify_stability,
            awaits_scheduled_run: target.awaits_scheduled_run,
            own_change: target.is_deployment.then(|| OwnChange::new(target)),
            ..Self::default()
        }
    }

    /// Updates the state with an observation and returns the current progress.
    pub fn advance(&mut self, observation: &Observation<'_>) -> Progress {
        let Observation { service, rollout, tasks, volumes, .. } = *observation;
        let follows_rollback = !self.rollback_requested;
        if let Some(own) = &mut self.own_change
            && let Some(status) = own.check(service, rollout, follows_rollback)
        {
            return Progress { is_superseded: status.is_final(), status, ..Progress::default() };
        }

        // The run of last night says nothing about this change.
        if service.schedule().is_some() && !self.awaits_scheduled_run {
            let status = Status::Done;
            return Progress { is_job: true, is_scheduled: true, status, ..Progress::default() };
        }

        if self.initial_task_ids.is_none() {
            // A service that a deployment leaves unchanged may still show an earlier rollback. It
            // has the requested spec, so that rollback is not a failure.
            self.rollback_requested |=
                !self.verify_stability && rollout.state() == State::RolledBack;
            self.initial_task_ids = Some(tasks.iter().map(|task| task.id.clone()).collect());
        }

        let mut messages = Vec::new();
        for task in tasks.iter().filter(|task| task.has_failed()) {
            if self.is_old_orphan(task) {
                continue;
            }
            self.failed_task_ids.insert(task.id.clone());
            let failure = task.describe_failure();
            if self.reported_failures.insert(failure.clone()) {
                messages.push(failure);
            }
        }

        // The first check that reaches a result determines the status.
        let slots = slot::group(tasks.iter().copied());

        let status = self
            .check_rollout(service, rollout, &mut messages)
            .or_else(|| self.failed_moves.check(volumes).map(Status::Failed))
            .or_else(|| self.check_crash_loops(service, &slots))
            .or_else(|| self.check_placement(observation))
            .unwrap_or_else(|| self.check_stability(observation, &mut messages));
        let status = match status {
            Status::Failed(_) => status,
            _ => self.check_answers(observation, &mut messages).unwrap_or(status),
        };

        Progress {
            done_and_desired: (rollout.done, rollout.total),
            updating: service.is_updating(),
            rolling_back: self.rolling_back && !service.is_job(),
            is_job: service.is_job(),
            is_scheduled: false,
            is_superseded: false,
            slots: slots.iter().filter_map(|(key, tasks)| slot_status(*key, tasks)).collect(),
            volume_operations: volumes.iter().copied().filter_map(delaying_operation).collect(),
            canary: None,
            messages,
            status,
        }
    }

    /// Returns a failure if a service that has converged was changed again while the wait for other
    /// services continues.
    pub fn check_converged(
        &mut self,
        service: &Service,
        rollout: &RolloutStatus,
    ) -> Option<Status> {
        let follows_rollback = false;
        self.own_change.as_mut()?.check(service, rollout, follows_rollback).filter(Status::is_final)
    }

    /// Returns whether the task had lost its node before the wait, and so says nothing about the change.
    fn is_old_orphan(&self, task: &Task) -> bool {
        task.state() == TaskState::Orphaned
            && self.initial_task_ids.as_ref().is_some_and(|ids| ids.contains(&task.id))
    }

    /// Starts the time for an answer again, at `elapsed`.
    pub fn postpone_answer(&mut self, elapsed: Duration) {
        if let Some((_, since)) = &mut self.unanswered {
            *since = elapsed;
        }
    }

    /// Delays the success while a running task does not answer, and fails at the ready timeout.
    fn check_answers(
        &mut self,
        observation: &Observation<'_>,
        messages: &mut Vec<String>,
    ) -> Option<Status> {
        let Observation { service, rollout, elapsed, .. } = *observation;
        let previous = self.unanswered.take();
        let reason = rollout.unanswered.as_ref().filter(|_| self.own_change.is_some())?;

        if previous.as_ref().is_none_or(|(reported, _)| reported != reason) {
            messages.push(format!("waiting for an answer: {reason}"));
        }
        let since = previous.map_or(elapsed, |(_, since)| since);
        self.unanswered = Some((reason.clone(), since));

        let timeout = service.ready_timeout();
        if elapsed.saturating_sub(since) < timeout {
            return Some(Status::InProgress);
        }
        let timeout = duration::format(timeout);
        Some(Status::Failed(format!("{reason} (after {timeout}; the task keeps running)")))
    }

    /// Returns the final status if the manager reports that the rollout has finished.
    fn check_rollout(
        &mut self,
        service: &Service,
        rollout: &RolloutStatus,
        messages: &mut Vec<String>,
    ) -> Option<Status> {
        let reason = &rollout.reason;
        match rollout.state() {
            State::Progressing => {
                if !reason.is_empty() && *reason != self.last_reason {
                    messages.push(reason.clone());
                }
                self.last_reason.clone_from(reason);
                None
            }
            State::Converged => {
                // With the failure action `continue`, an update completes although it has failed.
                if let Some(failure) = service.request_failure().filter(|_| self.verify_stability) {
                    return Some(Status::Failed(failure));
                }

                // The manager has already monitored the tasks of a completed update.
                let is_monitored = service.update_state() == UpdateState::UpdateCompleted;
                (is_monitored || service.is_job()).then_some(Status::Done)
            }
            State::RollingBack => {
                if !self.rolling_back {
                    self.rolling_back = true;
                    messages.push(format!("rolling back service: {reason}"));
                }
                None
            }
            State::RolledBack if self.rollback_requested => {
                (rollout.done >= rollout.total).then_some(Status::Done)
            }
            State::RolledBack => Some(self.update_failed("service rolled back", reason)),
            State::Paused if service.update_state() == UpdateState::RollbackPaused => {
                Some(self.update_failed("service rollback paused", reason))
            }
            State::Paused if service.canary.is_some() => {
                let name = service.spec_name();
                let hint = format!(
                    "run 'swarmctl service promote {name}' or 'swarmctl service rollback {name}'"
                );
                Some(self.update_failed("service update paused", &format!("{reason}; {hint}")))
            }
            State::Paused => Some(self.update_failed("service update paused", reason)),
            State::Failed => Some(Status::Failed(reason.clone())),
        }
    }

    /// Builds the status of a failed update, including the reported task failures.
    ///
    /// The manager's `reason` is a sentence, such as "update paused because web.1 is not ready". For a
    /// failed task it has Docker's wording, which adds only the task's ID, so `summary` replaces it.
    fn update_failed(&self, summary: &str, reason: &str) -> Status {
        let mut parts: Vec<&str> = self.reported_failures.iter().map(String::as_str).collect();
        if self.failed_task_ids.iter().any(|id| reason.ends_with(id.as_str())) {
            return Status::Failed(format!("{summary}: {}", parts.join("; ")));
        }

        parts.insert(0, if reason.is_empty() { summary } else { reason });
        Status::Failed(parts.join("; "))
    }

    /// Returns a failure if a task has found no node within the ready timeout, as the recorded
    /// outcome does. A volume operation can delay a task for longer, and has its own timeouts.
    fn check_placement(&mut self, observation: &Observation<'_>) -> Option<Status> {
        let Observation { service, tasks, volumes, elapsed, .. } = *observation;
        let is_delayed = volumes.iter().any(|volume| volume.operation.is_some());
        let task = service.first_pending_task(tasks).filter(|_| !is_delayed);

        let previous = self.pending.take();
        let task = task?;
        let since = previous.filter(|(id, _)| *id == task.id).map_or(elapsed, |(_, since)| since);
        self.pending = Some((task.id.clone(), since));

        let is_overdue = elapsed.saturating_sub(since) >= service.ready_timeout();
        is_overdue.then(|| Status::Failed(task.describe_unplaced()))
    }

    fn check_crash_loops(&self, service: &Service, slots: &Slots<'_>) -> Option<Status> {
        let always_restarts =
            !service.is_job() && service.restart_policy().condition() == RestartCondition::Any;
        slots.values().find_map(|tasks| self.check_crash_loop(tasks, always_restarts))
    }

    /// Returns a failure if the tasks of a slot repeatedly fail, or exit under the `any` restart
    /// condition, and the most recent one was created during the wait.
    fn check_crash_loop(&self, tasks: &[&Task], always_restarts: bool) -> Option<Status> {
        let exited: Vec<_> = tasks
            .iter()
            .filter(|task| {
                task.has_failed() || (always_restarts && task.state() == TaskState::Complete)
            })
            .collect();
        let newest = exited.first()?;
        let count = exited.len();

        let is_initial = self.initial_task_ids.as_ref().is_some_and(|ids| ids.contains(&newest.id));
        let is_running = tasks.first().is_some_and(|task| task.state() == TaskState::Running);
        if is_running || is_initial || count < MAX_SLOT_FAILURES {
            return None;
        }

        Some(Status::Failed(if newest.has_failed() {
            format!("{} ({count} times; still retrying)", newest.describe_failure())
        } else {
            format!("{} has exited with code 0 ({count} times; still retrying)", newest.slot_name())
        }))
    }

    /// Verifies that all tasks remain running for the service's monitor period. The period can only
    /// delay a success that the manager has reported.
    fn check_stability(
        &mut self,
        observation: &Observation<'_>,
        messages: &mut Vec<String>,
    ) -> Status {
        let Observation { service, rollout, elapsed, .. } = *observation;
        // A release cannot advance while the service is scaled to zero.
        let awaits_release = service.canary.is_some() && rollout.total > 0;
        if rollout.done < rollout.total || service.is_job() || awaits_release {
            // A restart for a dependency replaces stable tasks without any failure.
            let is_restart = service.dependency_restart_version == Some(service.spec_version);
            if self.stable_since.take().is_some() && !is_restart {
                messages.push("Detected task failure".into());
            }
            return Status::InProgress;
        }

        let total = if self.own_change.is_some() && rollout.total > 0 {
            monitor_period(service, self.rolling_back)
        } else {
            Duration::ZERO
        };
        let stable_since = *self.stable_since.get_or_insert(elapsed);
        let mut stable_for = elapsed.saturating_sub(stable_since);
        if !self.verify_stability {
            // A concurrent deployment may have started the tasks a moment ago.
            stable_for = stable_for.max(shortest_uptime(observation));
        }

        let is_release_suspended = service.canary.is_some() && rollout.total == 0;
        let has_converged = rollout.state() == State::Converged || is_release_suspended;
        if has_converged && stable_for >= total {
            Status::Done
        } else {
            Status::Stabilizing { remaining: total.saturating_sub(stable_for), total }
        }
    }
}

/// Returns the volume's name and its operation in progress, if tasks may have to wait for it.
fn delaying_operation(volume: &Volume) -> Option<(String, VolumeOperation)> {
    let operation = volume.operation.as_ref()?;
    let delays_tasks =
        operation.kind().creates_generation() || operation.phase() == VolumePhase::Finalizing;
    delays_tasks.then(|| (volume.name().to_owned(), operation.clone()))
}

/// Returns how long the newest running task has run.
fn shortest_uptime(observation: &Observation<'_>) -> Duration {
    let running = observation.tasks.iter().filter(|task| task.state() == TaskState::Running);
    let starts = running.filter_map(|task| task.status.as_ref()?.timestamp.as_ref());
    let uptimes = starts.map(|start| observation.now.saturating_duration_since(start.into()));
    uptimes.min().unwrap_or(Duration::MAX)
}

fn monitor_period(service: &Service, rolling_back: bool) -> Duration {
    let Some(spec) = &service.spec else { return defaults::UPDATE_MONITOR };
    let config = if rolling_back { &spec.rollback } else { &spec.update };

    let monitor = config.as_ref().and_then(|config| config.monitor.as_ref());
    swarm_api::time::to_std_or(monitor, defaults::UPDATE_MONITOR)
}

/// Returns whether the task has started, and has a readiness check to pass.
fn is_awaiting_readiness(task: &Task) -> bool {
    let is_required = task.readiness.as_ref().is_some_and(|c| c.has_requirements());
    task.state() == TaskState::Starting && is_required
}

/// Describes a slot, unless its task is being stopped by a scale-down.
fn slot_status((number, node): (u64, &str), tasks: &[&Task]) -> Option<Slot> {
    let (task, previous) = tasks.split_first()?;
    if !task.should_run() && !task.is_terminal() {
        return None;
    }

    let label =
        if number == 0 { swarm_api::id::short(node).to_owned() } else { number.to_string() };

    // Fall back to the failure of the previous task, which explains the restart.
    let failed = previous.iter().find(|task| task.has_failed());
    let (reason, is_failure) = match (task.status_reason(), failed) {
        ("", _) if is_awaiting_readiness(task) => (task.pending_reason(), false),
        ("", Some(failed)) if task.state() < TaskState::Running => (failed.failure_reason(), true),
        (reason, _) => (reason.to_owned(), task.has_failed()),
    };
    Some(Slot { label, state: task.state(), reason, is_failure })
}

#[cfg(test)]
mod tests;
