//! Restart policies: whether a task that ended gets a successor in its slot, and how soon. A task that crashes again and again
//! is restarted ever more slowly.

use std::borrow::Borrow;
use std::time::Duration;

use swarm_api::time::{nanos, or_default, to_nanos, to_std};
use swarm_api::{RestartCondition, RestartPolicy, Task, TaskState, defaults, id};

use super::node_condition::NodeCondition;
use super::{exited_unexpectedly, self_terminated, status_at};
use crate::reconcile::pass::Pass;

/// So many restarts in a row have the configured delay whatever the policy is.
const MIN_RESTARTS_BEFORE_BACKOFF: u32 = 2;
/// The delay doubles with each further crash in a row, up to this many times.
const MAX_DOUBLINGS: u32 = 6;
/// Longest delay that doubling leads to; a longer one that was configured stays.
const MAX_BACKOFF: Duration = Duration::from_secs(300);
/// A doubled delay is longer by at most one part in this many.
const JITTER_DIVISOR: u32 = 4;
/// Number of different lengths that the jitter has.
const JITTER_STEPS: u64 = 256;
/// A task that ran for this long did not crash.
const MIN_STABLE_RUN: Duration = Duration::from_secs(60);

fn policy(task: &Task) -> RestartPolicy {
    task.spec.as_ref().and_then(|s| s.restart).unwrap_or_default()
}

/// Whether the end of `task` calls for another one in its slot, whose tasks are `slot`.
pub(crate) fn should_restart<T: Borrow<Task>>(task: &Task, slot: &[T]) -> bool {
    let policy = policy(task);
    match policy.condition() {
        RestartCondition::None => return false,
        RestartCondition::OnFailure if task.state() == TaskState::Complete => return false,
        RestartCondition::OnFailure | RestartCondition::Any => {}
    }
    if policy.max_attempts == 0 || !self_terminated(task) {
        return true;
    }
    let window = policy.window.as_ref().map(to_std).filter(|window| !window.is_zero());
    let Some(window) = window else { return u64::from(task.restart_count) < policy.max_attempts };
    let since = status_at(task).saturating_sub(nanos(window));
    let in_window = |t: &&Task| {
        t.id != task.id
            && t.spec_version == task.spec_version
            && self_terminated(t)
            && status_at(t) >= since
    };
    (slot.iter().map(Borrow::borrow).filter(in_window).count() as u64) < policy.max_attempts
}

/// Whether a slot with these tasks needs no new one: it has a task that is to run, or its last one ended for good.
pub(crate) fn is_occupied(tasks: &[&Task]) -> bool {
    if tasks.iter().any(|t| t.should_run()) {
        return true;
    }
    let is_history = |t: &&&Task| t.desired_state() == TaskState::Shutdown;
    let Some(last) = tasks.iter().rev().find(is_history) else { return false };
    !should_restart(last, tasks)
}

/// What a task inherits from the one before it in its slot.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RestartCounts {
    /// Ends of tasks with the same spec.
    pub(crate) restarts: u32,
    /// Crashes in a row.
    pub(crate) crashes: u32,
}

impl RestartCounts {
    /// The counts of a task that takes the place of `old`.
    pub(crate) fn after(pass: &Pass<'_>, old: &Task) -> RestartCounts {
        if !self_terminated(old) {
            // A task that never ran says nothing new about crashes.
            let crashes =
                if old.state() < TaskState::Running { old.consecutive_failures } else { 0 };
            return RestartCounts { restarts: old.restart_count, crashes };
        }
        // One that never ran failed while it was prepared: that began no earlier than it was due.
        let started_at = old.running_since.as_ref().or(old.start_after.as_ref());
        let started_at = started_at.map_or_else(|| pass.created_at(old), to_nanos);
        let run_time = status_at(old).saturating_sub(started_at);
        let threshold = nanos(MIN_STABLE_RUN.max(base_delay(old) * 2));
        let crashed = old.state() != TaskState::Complete && run_time < threshold;
        RestartCounts {
            restarts: old.restart_count.saturating_add(1),
            crashes: if crashed { old.consecutive_failures.saturating_add(1) } else { 0 },
        }
    }
}

fn base_delay(task: &Task) -> Duration {
    or_default(policy(task).delay.as_ref(), defaults::RESTART_DELAY)
}

/// How many restarts in a row have the configured delay. If those that a window counts came more slowly, the first ones would
/// have left the window before the last ones come, and the limit would never be reached.
fn restarts_before_backoff(policy: &RestartPolicy) -> u32 {
    let has_window = policy.window.as_ref().is_some_and(|window| !to_std(window).is_zero());
    let attempts = if has_window { policy.max_attempts } else { 0 };
    u32::try_from(attempts).unwrap_or(u32::MAX).max(MIN_RESTARTS_BEFORE_BACKOFF)
}

/// Pause before `task` is replaced, nanoseconds. It is 0 if the managers ended the task, otherwise the policy's delay, doubled
/// for each crash in a row before it. Doubled delays differ a little from task to task, so that tasks that failed together do
/// not return together.
pub(crate) fn restart_delay(pass: &Pass<'_>, task: &Task) -> i64 {
    if !exited_unexpectedly(task) || NodeCondition::for_task(pass, task) != NodeCondition::Healthy {
        return 0;
    }
    let base = base_delay(task);
    let crashes = RestartCounts::after(pass, task).crashes;
    let doublings =
        crashes.saturating_sub(restarts_before_backoff(&policy(task))).min(MAX_DOUBLINGS);
    let doubled = base.saturating_mul(1 << doublings).min(MAX_BACKOFF.max(base));
    if doubled == base {
        return nanos(base);
    }
    // The remainder is below 256.
    let jitter = (id::stable_hash(&task.id) % JITTER_STEPS) as u32;
    nanos(doubled + doubled * jitter / (JITTER_STEPS as u32 * JITTER_DIVISOR))
}
