//! The disruption budget of a service: the number of slots that voluntary stops may leave without
//! a running task at the same time. It is the update parallelism, which is 1 by default.
//!
//! Volume operations and maintenance drains count every unavailable slot, because a service such as
//! etcd loses its quorum if a member stops while another is down. Updates and drains count only the
//! slots that will return, because they may be the remedy for the others; see [`super::serving`].
//! Preemption counts every unavailable slot of a stateful service.

use swarm_api::{Service, Task, TaskState, UpdateConfig};
use swarm_scheduler::DisruptionBudget;
use swarm_spec::volume::claim::{self, Claim};

use super::serving::{SlotAvailability, slot_availability};
use super::tasks_by_slot;
use crate::pass::Pass;

/// Answer to a request to stop tasks. Slots are identified by their names, such as `db.2`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    Granted,
    /// The budget is exhausted until this slot has started.
    Wait(String),
    /// The budget is exhausted by slots, such as this one, that are not expected to start.
    Denied(String),
}

/// Returns the size of the budget.
pub(crate) fn limit(config: Option<&UpdateConfig>) -> usize {
    match config.map_or(1, |config| config.parallelism) {
        // As in Docker, 0 means unlimited.
        0 => usize::MAX,
        parallelism => usize::try_from(parallelism).unwrap_or(usize::MAX),
    }
}

/// Returns whether the slots with a task that `is_affected` selects may stop. They count as one,
/// because they can only stop together.
pub(crate) fn request(
    pass: &Pass<'_>,
    service: &Service,
    is_affected: impl Fn(&Task) -> bool,
) -> Permission {
    // The slots of a global service or a job do not stand in for each other.
    if service.is_global() || service.is_job() {
        return Permission::Granted;
    }

    let mut starting = Vec::new();
    let mut vacant = Vec::new();
    for (slot, tasks) in tasks_by_slot(pass, service.id()) {
        let Some(active) = tasks.iter().rfind(|task| task.should_run()) else { continue };
        if slot.canary || is_affected(active) {
            continue;
        }

        match slot_availability(pass, service, &tasks) {
            SlotAvailability::Serving => {}
            SlotAvailability::Starting => starting.push(active.slot_name()),
            SlotAvailability::Vacant => vacant.push(active.slot_name()),
        }
    }

    let limit = limit(service.spec.as_ref().and_then(|spec| spec.update.as_ref()));
    if vacant.len() >= limit {
        Permission::Denied(vacant.swap_remove(0))
    } else if vacant.len() + starting.len() >= limit {
        Permission::Wait(starting.swap_remove(0))
    } else {
        Permission::Granted
    }
}

/// Returns the limit on the preemption of the service's tasks, or `None` if they are
/// interchangeable. A preempted task may stay pending indefinitely, so a budget for those would
/// keep a low-priority service from yielding more than one replica.
pub(crate) fn preemption_budget(pass: &Pass<'_>, service: &Service) -> Option<DisruptionBudget> {
    if service.is_job() || !claim::first_slot_claims(service).iter().any(Claim::is_stateful) {
        return None;
    }

    let remaining = limit(service.spec.as_ref().and_then(|spec| spec.update.as_ref()));
    let mut budget = DisruptionBudget { remaining, ..DisruptionBudget::default() };
    for (slot, tasks) in tasks_by_slot(pass, service.id()) {
        // The slot of a task that was just preempted has no replacement yet.
        let is_removed = tasks.iter().all(|task| task.desired_state() == TaskState::Remove);
        if slot.canary || is_removed {
            continue;
        }

        if slot_availability(pass, service, &tasks) == SlotAvailability::Serving {
            let running = tasks.iter().filter(|task| task.state() == TaskState::Running);
            budget.serving.extend(running.map(|task| task.id().to_owned()));
        } else {
            budget.remaining = budget.remaining.saturating_sub(1);
        }
    }
    Some(budget)
}
