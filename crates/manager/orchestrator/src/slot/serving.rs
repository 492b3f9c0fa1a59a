//! Availability guard for updates and drains: the last task that serves requests is not stopped
//! while another task is starting. Tasks that may never start are ignored, so the guard cannot
//! block indefinitely. The caller selects which tasks to stop.
//!
//! The replicas of a stateful service are not interchangeable, so its starting slots also count
//! against its [`disruption`] budget, whatever stopped them.

use std::collections::BTreeMap;

use swarm_api::time::UnixTime;
use swarm_api::{Service, Task, TaskState, UpdateConfig, Volume, VolumePhase};
use swarm_spec::volume::claim::{self, Claim};

use super::bound_copy::mounted_names;
use super::node_condition::is_node_lost;
use super::{Slot, disruption, replicas, tasks_by_slot};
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
    /// Number of starting slots at which no further task is stopped.
    max_starting: usize,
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
            slots.map(|(slot, tasks)| (slot, slot_availability(pass, service, &tasks))).collect();

        let total = if service.is_global() { slots.len() as u64 } else { replicas(service) };
        let parallelism = config.map_or(1, |c| c.parallelism);
        // A parallelism of 0 means unlimited.
        let replace_all = parallelism == 0 || parallelism >= total;

        let is_stateful = claim::first_slot_claims(service).iter().any(Claim::is_stateful);
        let max_starting = if is_stateful { disruption::limit(config) } else { usize::MAX };
        AvailabilityGuard { max_starting, ..AvailabilityGuard::new(slots, replace_all) }
    }

    fn new(slots: BTreeMap<Slot, SlotAvailability>, replace_all: bool) -> AvailabilityGuard {
        AvailabilityGuard {
            serving_count: slots.values().filter(|s| **s == SlotAvailability::Serving).count(),
            starting_count: slots.values().filter(|s| **s == SlotAvailability::Starting).count(),
            replace_all,
            max_starting: usize::MAX,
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

        if self.starting_count >= self.max_starting {
            return false;
        }

        self.serving_count = self.serving_count.saturating_sub(1);
        self.starting_count += 1;
        self.slots.insert(slot.clone(), SlotAvailability::Starting);
        true
    }
}

/// Returns the availability of the slot with these tasks.
pub(crate) fn slot_availability(
    pass: &Pass<'_>,
    service: &Service,
    tasks: &[&Task],
) -> SlotAvailability {
    let mut best = SlotAvailability::Vacant;
    for task in tasks.iter().filter(|task| task.should_run() && !task.is_completed_job_task()) {
        best = best.max(task_availability(pass, task));

        // A task that waits for a backup is pending, but not for lack of a node.
        if best == SlotAvailability::Vacant && task.state() == TaskState::Pending {
            let mut volumes = mounted_names(service, task).filter_map(|n| pass.volume_by_name(&n));
            if volumes.any(|volume| keeps_tasks_stopped(volume, pass.now)) {
                best = SlotAvailability::Starting;
            }
        }
    }
    best
}

/// Returns whether an operation is finalizing, or has ended in this pass, whose scheduling stage is
/// still to come.
fn keeps_tasks_stopped(volume: &Volume, now: UnixTime) -> bool {
    match &volume.operation {
        Some(operation) => operation.phase() == VolumePhase::Finalizing,
        None => volume.history.last().is_some_and(|last| last.phase_changed_at == Some(now.into())),
    }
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
