//! Computes service progress from manager responses and the elapsed time. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::{
    RestartCondition, RestartPolicy, Service, ServiceCounts, Task, TaskState, UpdateState, defaults,
};

use crate::task_list::status_reason;

/// Extra time to wait after the monitor period during an update. The manager monitors the tasks for the same period and
/// may report its result slightly later.
const MONITOR_GRACE: Duration = Duration::from_secs(2);
/// Time allowed for the manager to create the tasks of a global service.
const GLOBAL_TASKS_DELAY: Duration = Duration::from_secs(2);

mod job;

/// Default status message of an update in progress.
const DEFAULT_UPDATE_MESSAGE: &str = "update in progress";

/// Service state reported by the manager at one point in time.
pub struct Observation<'a> {
    /// The service.
    pub service: &'a Service,
    /// Task counts of the service.
    pub counts: ServiceCounts,
    /// Tasks with the current spec version.
    pub tasks: &'a [&'a Task],
    /// Time elapsed since the start of the wait.
    pub elapsed: Duration,
}

/// Convergence status of a service.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Status {
    /// Some tasks are not running yet.
    #[default]
    InProgress,
    /// All tasks are running and are being monitored for stability.
    Stabilizing {
        /// Remaining monitor time.
        remaining: Duration,
        /// Total monitor time.
        total: Duration,
    },
    /// The service has converged.
    Done,
    /// The service will not converge without intervention.
    Failed(String),
}

impl Status {
    /// Returns whether the wait is complete.
    pub fn is_final(&self) -> bool {
        matches!(self, Status::Done | Status::Failed(_))
    }
}

/// A task slot: numbered for a replicated service, per node for a global service.
#[derive(Clone, Debug, PartialEq)]
pub struct Slot {
    /// Slot number or node ID.
    pub label: String,
    /// State of the current task.
    pub state: TaskState,
    /// Reason why the task is not running.
    pub reason: String,
}

/// Progress of a service at one point in time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Progress {
    /// Number of converged tasks and number of desired tasks.
    pub done_and_desired: (u64, u64),
    /// Whether the service is being rolled back.
    pub rolling_back: bool,
    /// Whether the service is a job, which requires its tasks to complete.
    pub is_job: bool,
    /// Status of each slot.
    pub slots: Vec<Slot>,
    /// Messages about events since the previous observation.
    pub messages: Vec<String>,
    /// Convergence status.
    pub status: Status,
}

impl Progress {
    /// Formats the distinct reasons of non-running slots as a single-line suffix.
    pub fn reasons_suffix(&self) -> String {
        let reasons: BTreeSet<&str> = self
            .slots
            .iter()
            .map(|s| s.reason.as_str())
            .filter(|reason| !reason.is_empty())
            .collect();
        if reasons.is_empty() {
            String::new()
        } else {
            format!(": {}", reasons.into_iter().collect::<Vec<_>>().join("; "))
        }
    }
}

/// State carried between observations of a service.
#[derive(Debug)]
pub struct ProgressState {
    rollback_requested: bool,
    verify_stability: bool,
    /// Number of failures in one slot after which the wait fails. `None` means no limit.
    max_failures: Option<usize>,
    /// IDs of the tasks that existed at the start of the wait. Their failures alone do not fail the wait, because the
    /// cause may have been fixed since.
    initial_task_ids: Option<BTreeSet<String>>,
    /// Elapsed time of the wait at which all tasks were first seen running. Reset if a task stops.
    stable_since: Option<Duration>,
    rolling_back: bool,
    /// Reason for the rollback, which later manager messages omit.
    rollback_reason: String,
    /// Failures already reported. Identical failures of a slot are reported once.
    reported_failures: BTreeSet<String>,
    /// Most recent update status message.
    last_update_message: String,
}

/// Tasks grouped by slot number and node ID. The node ID is empty for replicated services, and the slot number is 0 for
/// global services.
type Slots<'a> = BTreeMap<(u64, &'a str), Vec<&'a Task>>;

impl ProgressState {
    /// Creates the initial state. With `verify_stability`, tasks must remain running for the service's monitor period.
    pub fn new(
        rollback_requested: bool,
        verify_stability: bool,
        max_failures: Option<usize>,
    ) -> Self {
        ProgressState {
            rollback_requested,
            verify_stability,
            max_failures,
            initial_task_ids: None,
            stable_since: None,
            rolling_back: rollback_requested,
            rollback_reason: String::new(),
            reported_failures: BTreeSet::new(),
            last_update_message: String::new(),
        }
    }

    /// Updates the state with an observation and returns the current progress.
    pub fn advance(&mut self, observation: &Observation<'_>) -> Progress {
        self.initial_task_ids
            .get_or_insert_with(|| observation.tasks.iter().map(|t| t.id.clone()).collect());
        if let Some(status) = &observation.service.job_status {
            return self.job_progress(observation, status);
        }
        let slots = group_by_slot(observation.tasks);
        let restart = restart_policy(observation.service);
        let desired = observation.service.replicas().unwrap_or(observation.counts.desired);
        let mut messages = self.new_failures(observation.tasks);
        let done = slots.values().filter(|tasks| is_slot_done(tasks, &restart)).count() as u64;
        let all_done = done >= desired;
        let status = self
            .check_update(observation.service, all_done, &mut messages)
            .or_else(|| self.check_slots(&slots, &restart))
            .unwrap_or_else(|| self.check_stability(observation, desired, all_done, &mut messages));
        Progress {
            done_and_desired: (done.min(desired), desired),
            rolling_back: self.rolling_back,
            is_job: false,
            slots: slots
                .iter()
                .filter(|(_, tasks)| !tasks.first().is_some_and(|task| is_stopping(task)))
                .map(|((n, node), tasks)| slot_status(*n, node, tasks))
                .collect(),
            messages,
            status,
        }
    }

    /// Returns the task failures that have not been reported yet.
    fn new_failures(&mut self, tasks: &[&Task]) -> Vec<String> {
        let mut messages = Vec::new();
        for task in tasks.iter().filter(|t| has_failed(t)) {
            let text = describe_failure(task);
            if self.reported_failures.insert(text.clone()) {
                messages.push(text);
            }
        }
        messages
    }

    /// Returns the final status if the manager reports that the update or rollback has finished.
    fn check_update(
        &mut self,
        service: &Service,
        all_done: bool,
        messages: &mut Vec<String>,
    ) -> Option<Status> {
        let update_status = service.update_status.as_ref()?;
        let message = &update_status.message;
        match update_status.state() {
            UpdateState::UpdatePaused => Some(self.update_failed("service update paused", message)),
            UpdateState::RollbackPaused => {
                Some(self.update_failed("service rollback paused", message))
            }
            UpdateState::RollbackStarted => {
                if !self.rolling_back {
                    messages.push(format!("rolling back service: {message}"));
                }
                self.rolling_back = true;
                self.rollback_reason.clone_from(message);
                None
            }
            UpdateState::RollbackCompleted if self.rollback_requested => {
                all_done.then_some(Status::Done)
            }
            UpdateState::RollbackCompleted => {
                // The reason is unknown if the rollback was already complete when first observed.
                let cause =
                    if self.rollback_reason.is_empty() { message } else { &self.rollback_reason };
                Some(self.update_failed("service rolled back", cause))
            }
            UpdateState::UpdateCompleted => all_done.then_some(Status::Done),
            UpdateState::Updating | UpdateState::UpdateNone => {
                // A longer message explains why the update is waiting.
                if message.len() > DEFAULT_UPDATE_MESSAGE.len()
                    && *message != self.last_update_message
                {
                    messages.push(message.clone());
                }
                self.last_update_message.clone_from(message);
                None
            }
        }
    }

    /// Builds the status of a failed update, including the reported task failures.
    fn update_failed(&self, summary: &str, message: &str) -> Status {
        let failures: String =
            self.reported_failures.iter().map(|text| format!("; {text}")).collect();
        Status::Failed(format!("{summary}: {message}{failures}"))
    }

    /// Returns a failure if a slot will not be restarted or has failed too often.
    fn check_slots(&self, slots: &Slots<'_>, restart: &RestartPolicy) -> Option<Status> {
        slots.values().find_map(|tasks| {
            check_restarts_exhausted(tasks, restart)
                .or_else(|| self.check_crash_loop(tasks, restart))
        })
    }

    /// Returns a failure if the tasks of a slot repeatedly fail, or exit under the `any` restart condition, and the most
    /// recent one was created during the wait.
    fn check_crash_loop(&self, tasks: &[&Task], restart: &RestartPolicy) -> Option<Status> {
        let always_restarts = restart.condition() == RestartCondition::Any;
        let has_exited =
            |t: &Task| has_failed(t) || (always_restarts && t.state() == TaskState::Complete);
        let exited: Vec<_> = tasks.iter().filter(|t| has_exited(t)).collect();
        let newest = exited.first()?;
        let is_initial = self.initial_task_ids.as_ref().is_some_and(|ids| ids.contains(&newest.id));
        let is_running = tasks.first().is_some_and(|task| task.state() == TaskState::Running);
        if is_running || is_initial || self.max_failures.is_none_or(|limit| exited.len() < limit) {
            return None;
        }
        let count = exited.len();
        if !has_failed(newest) {
            let text = format!(
                "{}: process exited successfully {count} times and is restarted each time: if \
                 it is expected to exit, set the restart condition to on-failure or run it as a \
                 job",
                newest.slot_name()
            );
            return Some(Status::Failed(text));
        }
        Some(Status::Failed(format!(
            "{} ({count} times; still retrying)",
            describe_failure(newest)
        )))
    }

    /// Verifies that all tasks remain running for the service's monitor period.
    fn check_stability(
        &mut self,
        observation: &Observation<'_>,
        desired: u64,
        all_done: bool,
        messages: &mut Vec<String>,
    ) -> Status {
        if !all_done {
            if self.stable_since.take().is_some() {
                messages.push("Detected task failure".into());
            }
            return Status::InProgress;
        }
        let total = match desired {
            _ if !self.verify_stability => Duration::ZERO,
            0 if observation.service.is_global() => GLOBAL_TASKS_DELAY,
            0 => Duration::ZERO,
            _ => monitor_period(observation.service, self.rolling_back),
        };
        let since = *self.stable_since.get_or_insert(observation.elapsed);
        let stable_for = observation.elapsed.saturating_sub(since);
        let updating = observation.service.is_updating() && !observation.service.is_update_paused();
        let required = if updating && !total.is_zero() { total + MONITOR_GRACE } else { total };
        if stable_for >= required {
            Status::Done
        } else {
            Status::Stabilizing { remaining: total.saturating_sub(stable_for), total }
        }
    }
}

fn restart_policy(service: &Service) -> RestartPolicy {
    service.task_spec().and_then(|task| task.restart).unwrap_or_default()
}

fn monitor_period(service: &Service, rolling_back: bool) -> Duration {
    let spec = service.spec.as_ref();
    let config =
        spec.and_then(|s| if rolling_back { s.rollback.as_ref() } else { s.update.as_ref() });
    swarm_api::time::to_std_or(config.and_then(|c| c.monitor.as_ref()), defaults::UPDATE_MONITOR)
}

/// Groups tasks by slot, excluding tasks that are pending removal.
fn group_by_slot<'a>(tasks: &[&'a Task]) -> Slots<'a> {
    let mut slots = Slots::new();
    for task in tasks.iter().filter(|t| t.desired_state() < TaskState::Remove) {
        let node = if task.slot == 0 { task.node_id.as_str() } else { "" };
        slots.entry((task.slot, node)).or_default().push(task);
    }
    // Sort the tasks that should still run first, and then from newest to oldest. A slot removed by scaling may contain
    // only old tasks.
    for tasks in slots.values_mut() {
        tasks.sort_by_key(|t| {
            let created = t.meta.as_ref().map_or(0, |m| m.created_index);
            (t.desired_state() > TaskState::Complete, std::cmp::Reverse(created))
        });
    }
    slots
}

/// Returns whether the task is being shut down by a scale-down rather than a failure.
fn is_stopping(task: &Task) -> bool {
    task.desired_state() >= TaskState::Shutdown && task.state() <= TaskState::Running
}

fn has_failed(task: &Task) -> bool {
    matches!(task.state(), TaskState::Failed | TaskState::Rejected | TaskState::Orphaned)
}

/// Formats the state and error of a failed task.
fn failure_reason(task: &Task) -> String {
    let state = swarm_docker_types::task::state(task.state());
    match status_reason(task) {
        "" => state.to_owned(),
        message => format!("{state}: {message}"),
    }
}

/// Returns whether the slot's current task is running, or has completed and will not be restarted.
fn is_slot_done(tasks: &[&Task], restart: &RestartPolicy) -> bool {
    let Some(task) = tasks.first() else { return false };
    match task.state() {
        TaskState::Running => task.desired_state() == TaskState::Running,
        TaskState::Complete => restart.condition() != RestartCondition::Any,
        _ => false,
    }
}

/// Returns a failure if the restart policy allows no further task in the slot.
fn check_restarts_exhausted(tasks: &[&Task], restart: &RestartPolicy) -> Option<Status> {
    let last = tasks.first().filter(|last| has_failed(last))?;
    if !tasks.iter().all(|task| task.is_terminal()) {
        return None;
    }
    if restart.condition() == RestartCondition::None {
        return Some(Status::Failed(format!(
            "{} (restart condition is none)",
            describe_failure(last)
        )));
    }
    let attempts = usize::try_from(restart.max_attempts).unwrap_or(usize::MAX);
    (attempts > 0 && tasks.len() > attempts).then(|| {
        Status::Failed(format!(
            "{} (not restarted after {attempts} attempts)",
            describe_failure(last)
        ))
    })
}

/// Formats the name and failure reason of a task.
fn describe_failure(task: &Task) -> String {
    format!("{}: {}", task.slot_name(), failure_reason(task))
}

fn slot_status(number: u64, node: &str, tasks: &[&Task]) -> Slot {
    let label =
        if number == 0 { swarm_api::id::short(node).to_owned() } else { number.to_string() };
    let task = tasks.first();
    let state = task.map_or(TaskState::New, |t| t.state());
    let mut message = task.map_or("", |t| status_reason(t)).to_owned();
    // Fall back to the failure of the previous task, which explains the restart.
    if message.is_empty()
        && state < TaskState::Running
        && let Some(previous) = tasks.iter().skip(1).find(|t| has_failed(t))
    {
        message = failure_reason(previous);
    }
    Slot { label, state, reason: message }
}

#[cfg(test)]
mod tests;
