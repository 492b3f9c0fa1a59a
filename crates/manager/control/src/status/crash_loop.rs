//! Recognizes a slot whose tasks keep exiting, even while its current task is up.

use std::time::Duration;

use swarm_api::service::{defaults, slot};
use swarm_api::time::{UnixTime, to_std, to_std_or};
use swarm_api::{RestartCondition, Service, Task, TaskState, TerminationReason, UpdateState};
use swarm_raft_store::View;

/// Number of consecutive failures in one slot that make a crash loop.
pub const CRASH_LOOP_FAILURES: u32 = 3;
/// A task that fails after a longer run is not part of a loop.
const MAX_RUN: Duration = Duration::from_secs(30 * 60);
/// Time for which a crash counts toward recurring crashes.
const RECURRENCE_WINDOW: Duration = Duration::from_secs(7 * 24 * 3600);
/// A loop has ended once a task has run for this long, and for twice as long as those that failed.
const MIN_STABLE_RUN: Duration = Duration::from_secs(60);
/// A process that exits with 0 within this time has done no work, unless a longer restart delay
/// shows that it is meant to run periodically.
const MAX_IMMEDIATE_EXIT: Duration = Duration::from_secs(10);

/// A slot whose tasks keep exiting.
pub struct CrashLoop<'v> {
    /// The task that has exited last.
    pub last: &'v Task,
    /// Number of consecutive exits.
    pub count: u32,
}

impl CrashLoop<'_> {
    /// Describes the loop with the error of its last task.
    pub fn describe(&self) -> String {
        let name = self.last.slot_name();
        let count = self.count;
        if self.last.state() == TaskState::Complete {
            return format!("{name} has exited at once with code 0, {count} times in a row");
        }
        format!("{name} has failed {count} times in a row: {}", self.last.status_reason())
    }
}

/// Returns the first crash loop among the tasks that have the current spec.
pub fn find<'v>(view: &'v View, service: &Service, now: UnixTime) -> Option<CrashLoop<'v>> {
    let tasks = || view.tasks_by_service(service.id()).filter(|task| service.is_current_task(task));
    if !tasks().any(Task::is_terminal) {
        return None;
    }

    slot::group(tasks()).values().find_map(|tasks| in_slot(service, tasks, now))
}

/// Crashes of one slot that can be hours or days apart, as with a memory leak.
pub struct RecurringCrashes<'v> {
    /// The slot's current task.
    pub current: &'v Task,
    /// The task that has crashed last, which may have left the task history.
    pub last_task_id: String,
}

/// Returns the first slot whose tasks with the current spec have crashed three times within a week.
pub fn find_recurring<'v>(
    view: &'v View,
    service: &Service,
    now: UnixTime,
) -> Option<RecurringCrashes<'v>> {
    let tasks = view.tasks_by_service(service.id());
    let current = tasks.filter(|task| task.should_run() && service.is_current_task(task));
    current.filter_map(|task| recurring_crashes(task, now)).min_by_key(|found| found.current.slot)
}

/// `tasks` starts with the current task of the slot, followed by older ones.
fn in_slot<'v>(service: &Service, tasks: &[&'v Task], now: UnixTime) -> Option<CrashLoop<'v>> {
    let current = *tasks.first()?;
    let is_active = current.should_run() || awaits_next_attempt(service, current);
    if !is_active || current.is_completed_job_task() {
        return None;
    }

    let exited = tasks.iter().copied().filter(|task| has_exited(task));
    let crashed: Vec<&Task> = exited.take_while(|task| is_crash(service, task)).collect();
    let last = *crashed.first()?;

    // The history of the slot may be shorter than the loop. The counter of the restart backoff
    // covers all of it, but also includes expired leases.
    let mut count = u32::try_from(crashed.len()).unwrap_or(u32::MAX);
    if !tasks.iter().any(|task| has_lost_lease(task)) {
        count = count.max(current.consecutive_failures + u32::from(current.has_failed()));
    }

    let longest_run = crashed.iter().map(|task| run_time(task, now)).max().unwrap_or_default();
    let is_looping = count >= CRASH_LOOP_FAILURES && !is_stable(current, longest_run, now);
    is_looping.then_some(CrashLoop { last, count })
}

/// Returns whether an update will replace `newest`. If it continues on failures and the new tasks
/// are rejected, the old task keeps running, and the slot has no current task between two attempts.
fn awaits_next_attempt(service: &Service, newest: &Task) -> bool {
    let state = service.update_state();
    matches!(state, UpdateState::Updating | UpdateState::RollbackStarted) && has_exited(newest)
}

fn recurring_crashes(current: &Task, now: UnixTime) -> Option<RecurringCrashes<'_>> {
    let mut crashes = current.crashes();
    crashes.retain(|crash| {
        crash.ended_at.is_some_and(|time| now < UnixTime::from(time) + RECURRENCE_WINDOW)
    });
    if crashes.len() < CRASH_LOOP_FAILURES as usize {
        return None;
    }

    let longest_run = crashes.iter().filter_map(|crash| crash.run_time.as_ref()).map(to_std).max();
    let last_task_id = crashes.pop()?.task_id;
    let has_ended = is_stable(current, longest_run.unwrap_or_default(), now);
    (!has_ended).then_some(RecurringCrashes { current, last_task_id })
}

/// Returns whether `current` has clearly outlived the `longest_run` of the tasks that have crashed.
fn is_stable(current: &Task, longest_run: Duration, now: UnixTime) -> bool {
    current.state() == TaskState::Running
        && run_time(current, now) >= MIN_STABLE_RUN.max(longest_run * 2)
}

/// Returns whether the task has ended without being stopped by the managers or by its node.
pub fn has_exited(task: &Task) -> bool {
    let reason = task.status.as_ref().map(|status| status.termination_reason());
    matches!(task.state(), TaskState::Complete | TaskState::Failed | TaskState::Rejected)
        && reason == Some(TerminationReason::Unspecified)
}

fn has_lost_lease(task: &Task) -> bool {
    let reason = task.status.as_ref().map(|status| status.termination_reason());
    reason == Some(TerminationReason::LeaseExpired)
}

fn is_crash(service: &Service, task: &Task) -> bool {
    let run_time = run_time(task, UnixTime::EPOCH);
    if task.state() != TaskState::Complete {
        return run_time <= MAX_RUN;
    }

    let policy = service.restart_policy();
    let delay = to_std_or(policy.delay.as_ref(), defaults::RESTART_DELAY);
    policy.condition() == RestartCondition::Any && run_time.max(delay) <= MAX_IMMEDIATE_EXIT
}

/// Returns how long the task has run. `now` matters only if it is still running.
fn run_time(task: &Task, now: UnixTime) -> Duration {
    let Some(started_at) = task.running_since else { return Duration::ZERO };
    let ended_at = task.status.as_ref().and_then(|status| status.timestamp);
    let end = ended_at.filter(|_| task.is_terminal()).map_or(now, UnixTime::from);
    end.saturating_duration_since(started_at.into())
}
