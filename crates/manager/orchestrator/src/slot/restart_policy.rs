//! Restart policy evaluation: whether and when a terminated task is replaced. A policy's own
//! delay is used as it is. Without one, repeated failures back off from 5 to 30 seconds.

use std::borrow::Borrow;
use std::time::Duration;

use swarm_api::service::defaults;
use swarm_api::time::{UnixTime, to_std, to_std_or};
use swarm_api::{RestartCondition, RestartPolicy, Task, TaskState};
use swarm_throttle::Backoff;

use super::node_condition::NodeCondition;
use super::{exited_unexpectedly, self_terminated, status_time, uses_restart_attempt};
use crate::pass::Pass;

/// The delays of a policy that sets none.
const DEFAULT_DELAYS: Backoff = Backoff::new(defaults::RESTART_DELAY, Duration::from_secs(30));
/// Minimum run time that resets the consecutive failure count.
const MIN_STABLE_RUN: Duration = Duration::from_secs(60);

fn restart_policy(task: &Task) -> RestartPolicy {
    task.spec.as_ref().and_then(|s| s.restart).unwrap_or_default()
}

/// Returns the period in which `max_attempts` applies, if both are set.
fn restart_window(policy: &RestartPolicy) -> Option<Duration> {
    policy.window.as_ref().map(to_std).filter(|window| !window.is_zero() && policy.max_attempts > 0)
}

/// Returns whether the task has exited successfully under a policy that expects it to.
pub(crate) fn is_finished(task: &Task) -> bool {
    task.state() == TaskState::Complete && restart_policy(task).condition() != RestartCondition::Any
}

/// Returns whether `task` should be replaced after terminating. `slot_tasks` contains all tasks of
/// its slot.
pub fn should_restart<T: Borrow<Task>>(task: &Task, slot_tasks: &[T]) -> bool {
    let policy = restart_policy(task);
    match policy.condition() {
        RestartCondition::None => return false,
        RestartCondition::OnFailure if task.state() == TaskState::Complete => return false,
        RestartCondition::OnFailure | RestartCondition::Any => {}
    }

    // A limit of 0 means unlimited. Tasks that were stopped from outside use up no attempts.
    if policy.max_attempts == 0 || !uses_restart_attempt(task) {
        return true;
    }

    // Without a window, all restarts count. With one, only the failures within it do.
    let count = match attempts_in_window(task, slot_tasks) {
        Some(attempts) => attempts.len() as u64,
        None => u64::from(task.restart_count),
    };
    count < policy.max_attempts
}

/// Returns the other tasks that have used an attempt in the window before the last status of
/// `task`, or `None` if its policy has no window.
pub(crate) fn attempts_in_window<'a, T: Borrow<Task>>(
    task: &Task,
    slot_tasks: &'a [T],
) -> Option<Vec<&'a Task>> {
    let since = status_time(task) - restart_window(&restart_policy(task))?;
    let attempts = slot_tasks.iter().map(Borrow::borrow).filter(|other: &&Task| {
        other.id != task.id
            && other.spec_version == task.spec_version
            && uses_restart_attempt(other)
            && status_time(other) >= since
    });
    Some(attempts.collect())
}

/// Returns whether the slot needs no new task, because it has an active task or its last task must
/// not be restarted.
pub(crate) fn is_occupied(tasks: &[&Task]) -> bool {
    if tasks.iter().any(|t| t.should_run()) {
        return true;
    }

    let mut history = tasks.iter().rev().filter(|task| task.desired_state() == TaskState::Shutdown);
    let Some(last) = history.next() else { return false };
    if !should_restart(last, tasks) {
        return true;
    }

    // If a volume move or restore fails, the replacement that was created for it is shut down, and
    // the older task keeps running. When that task exits later, it is the one whose restart policy
    // decides, although it is not the newest.
    if last.volumes.is_empty() {
        return false;
    }
    let survivor = history.find(|task| {
        task.spec_version == last.spec_version
            && self_terminated(task)
            && status_time(task) > status_time(last)
    });
    survivor.is_some_and(|task| !should_restart(task, tasks))
}

/// Counters that a task inherits from its predecessor.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RestartCounts {
    /// Number of restarts with the same spec.
    pub(crate) restarts: u32,
    /// Number of consecutive failures.
    pub(crate) consecutive_failures: u32,
}

impl RestartCounts {
    /// Returns the counters for the replacement of `old`.
    pub(crate) fn for_replacement(pass: &Pass<'_>, old: &Task) -> RestartCounts {
        if !self_terminated(old) {
            // A task that never ran does not reset the failure count.
            let consecutive_failures =
                if old.state() < TaskState::Running { old.consecutive_failures } else { 0 };
            return RestartCounts { restarts: old.restart_count, consecutive_failures };
        }

        // A task that never ran failed during preparation, so measure from its planned start time.
        let started_at = old.running_since.as_ref().or(old.start_after.as_ref());
        let started_at = started_at.map_or_else(|| pass.created_at(old), UnixTime::from);
        let run_time = status_time(old).saturating_duration_since(started_at);
        // A task that fails soon after its start is in a crash loop. With a long restart delay, it
        // must run for twice that delay to count as stable.
        let threshold = MIN_STABLE_RUN.max(base_delay(old) * 2);
        let crashed = old.state() != TaskState::Complete && run_time < threshold;

        RestartCounts {
            restarts: old.restart_count.saturating_add(uses_restart_attempt(old).into()),
            consecutive_failures: if crashed {
                old.consecutive_failures.saturating_add(1)
            } else {
                0
            },
        }
    }
}

fn base_delay(task: &Task) -> Duration {
    to_std_or(restart_policy(task).delay.as_ref(), defaults::RESTART_DELAY)
}

/// Returns the delay before `task` is replaced, which is 0 if the manager stopped the task.
pub(crate) fn restart_delay(pass: &Pass<'_>, task: &Task) -> Duration {
    if !exited_unexpectedly(task) || NodeCondition::for_task(pass, task) != NodeCondition::Healthy {
        return Duration::ZERO;
    }

    // With a limit such as 5 attempts in 60 s, growing delays would push the earlier attempts out
    // of the window, and the limit would never be reached.
    let policy = restart_policy(task);
    if policy.delay.is_some() || restart_window(&policy).is_some() {
        return base_delay(task);
    }

    // The first two failures in a row both get the minimum: 5, 5, 10, 20, 30, 30 s.
    let failures = RestartCounts::for_replacement(pass, task).consecutive_failures;
    DEFAULT_DELAYS.delay(failures.saturating_sub(1))
}
