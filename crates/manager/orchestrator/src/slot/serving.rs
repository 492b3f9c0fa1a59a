//! Availability guard for updates and drains: the last task that serves requests is not stopped
//! while another task is starting. Tasks that may never start are ignored, so the guard cannot
//! block indefinitely. The caller selects which tasks to stop.

use std::collections::BTreeMap;

use swarm_api::{Service, Task, TaskState, UpdateConfig};

use super::node_condition::is_node_lost;
use super::{Slot, replicas, tasks_by_slot};
use crate::pass::Pass;

/// Number of consecutive failures after which a task is no longer expected to start.
const MAX_STARTUP_FAILURES: u32 = 3;

/// Availability of a slot to the service's clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SlotAvailability {
    /// No task is serving or starting.
    Vacant,
    /// A task is starting.
    Starting,
    /// A task is serving requests.
    Serving,
}

/// Availability of a service's slots, updated as a pass stops tasks.
pub(crate) struct AvailabilityGuard {
    slots: BTreeMap<Slot, SlotAvailability>,
    serving_count: usize,
    starting_count: usize,
    /// Whether the service's parallelism replaces all tasks simultaneously.
    replace_all: bool,
}

impl AvailabilityGuard {
    /// Computes the availability of the service's slots. `config` provides the update parallelism,
    /// which defaults to 1.
    pub(crate) fn for_service(
        pass: &Pass<'_>,
        service: &Service,
        config: Option<&UpdateConfig>,
    ) -> AvailabilityGuard {
        let slots = tasks_by_slot(pass, service.id()).into_iter();
        // Canary tasks do not serve the service's virtual IP, so they cannot stand in for regular
        // tasks.
        let slots = slots.filter(|(slot, _)| !slot.canary);
        let slots: BTreeMap<Slot, SlotAvailability> =
            slots.map(|(slot, tasks)| (slot, slot_availability(pass, &tasks))).collect();

        let total = if service.is_global() { slots.len() as u64 } else { replicas(service) };
        let parallelism = config.map_or(1, |c| c.parallelism);
        // A parallelism of 0 means unlimited.
        let replace_all = parallelism == 0 || parallelism >= total;
        AvailabilityGuard::new(slots, replace_all)
    }

    fn new(slots: BTreeMap<Slot, SlotAvailability>, replace_all: bool) -> AvailabilityGuard {
        AvailabilityGuard {
            serving_count: slots.values().filter(|s| **s == SlotAvailability::Serving).count(),
            starting_count: slots.values().filter(|s| **s == SlotAvailability::Starting).count(),
            replace_all,
            slots,
        }
    }

    /// Returns whether the slot's task can stop before its replacement is running, and if so
    /// records it as stopped.
    pub(crate) fn try_stop(&mut self, slot: &Slot) -> bool {
        let availability = self.slots.get(slot).copied().unwrap_or(SlotAvailability::Vacant);
        if availability != SlotAvailability::Serving {
            return true;
        }

        // The last serving task waits for a starting one to take over, unless the user has chosen
        // to replace all tasks at once.
        let is_last_serving = self.serving_count <= 1;
        if is_last_serving && self.starting_count > 0 && !self.replace_all {
            return false;
        }

        self.serving_count = self.serving_count.saturating_sub(1);
        self.starting_count += 1;
        self.slots.insert(slot.clone(), SlotAvailability::Starting);
        true
    }
}

fn slot_availability(pass: &Pass<'_>, tasks: &[&Task]) -> SlotAvailability {
    let active = tasks.iter().filter(|t| t.should_run() && !t.is_completed_job_task());
    active.map(|t| task_availability(pass, t)).max().unwrap_or(SlotAvailability::Vacant)
}

/// Returns the availability provided by an active task.
pub(crate) fn task_availability(pass: &Pass<'_>, task: &Task) -> SlotAvailability {
    let reachable = !is_node_lost(pass, task);
    match task.state() {
        TaskState::Running if reachable => SlotAvailability::Serving,
        // The scheduler found no suitable node.
        TaskState::Pending if task.node_id().is_none() => SlotAvailability::Vacant,
        _ if reachable && task.consecutive_failures < MAX_STARTUP_FAILURES => {
            SlotAvailability::Starting
        }
        _ => SlotAvailability::Vacant,
    }
}

#[cfg(test)]
mod tests {
    use super::SlotAvailability::{Serving, Starting, Vacant};
    use super::*;

    fn slot(number: u64) -> Slot {
        Slot { number, ..Slot::default() }
    }

    /// Tries to stop each slot's task in order and returns the results.
    fn try_stop_all(slots: &[SlotAvailability], replace_all: bool) -> Vec<bool> {
        let numbered = (1..).map(slot).zip(slots.iter().copied());
        let mut guard = AvailabilityGuard::new(numbered.collect(), replace_all);
        (1..).map(slot).take(slots.len()).map(|slot| guard.try_stop(&slot)).collect()
    }

    #[test]
    fn stops_task_while_another_serves() {
        assert_eq!(try_stop_all(&[Serving, Serving, Serving], false), [true, true, false]);
        assert_eq!(try_stop_all(&[Serving, Serving, Starting], false), [true, false, true]);
    }

    #[test]
    fn last_serving_task_waits_for_starting_task() {
        assert_eq!(try_stop_all(&[Serving, Starting, Vacant], false), [false, true, true]);
    }

    #[test]
    fn non_serving_tasks_stop_immediately() {
        assert_eq!(try_stop_all(&[Starting, Vacant, Starting], false), [true, true, true]);
    }

    #[test]
    fn last_task_stops_if_none_is_starting() {
        assert_eq!(try_stop_all(&[Serving], false), [true]);
        assert_eq!(try_stop_all(&[Serving, Vacant, Vacant], false), [true, true, true]);
    }

    #[test]
    fn full_parallelism_stops_all_tasks() {
        assert_eq!(try_stop_all(&[Serving, Serving, Starting], true), [true, true, true]);
    }
}
