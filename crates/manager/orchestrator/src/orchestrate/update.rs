//! Rolling updates and rollbacks. Outdated slots are replaced in batches.
//!
//! All state is in the store: the service's update status, its current and previous specs, and the
//! task timestamps. A new leader therefore resumes an update where the previous leader stopped.
//!
//! The update of one slot has these steps:
//!
//! 1. A new task is created with the desired state `Ready`. Its node *prepares* it, for example by
//!    pulling the image, while the old task keeps running.
//! 2. With *start-first* order, the new task starts, and the old one is stopped once the new one
//!    runs. With *stop-first* order, the old task is stopped, and then the new one starts. This
//!    module stops old tasks, and `restart::start_prepared_tasks` starts new ones.
//! 3. The slot counts toward the parallelism until the update delay has elapsed.
//!
//! A slot is *abandoned* if its new task has failed and the restart policy allows no retry.
//!
//! A change of ports or routes can keep the tasks. It is an update too, which completes when the
//! running tasks have passed their new readiness check.

pub(super) mod canary;
mod outcome;
pub(super) mod prefetch;
mod routes;
mod slot;
mod status;

use std::time::Duration;

use swarm_api::id::IdBuf;
use swarm_api::network::port::conflicts_on_host;
use swarm_api::service::defaults;
use swarm_api::time::{UnixTime, to_std_or};
use swarm_api::{PublishMode, Service, Task, TaskState, UpdateConfig, UpdateState};

use self::slot::{SlotUpdate, slot_updates};
use self::status::{mark_started, resume, set_progress_message};
use super::depends_on;
use crate::allocate::has_obsolete_address;
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::slot::new_task::{create_task, retry_replacement};
use crate::slot::node_condition::NodeCondition;
use crate::slot::readiness::{recheck_tasks, take_over_requirements};
use crate::slot::serving::{AvailabilityGuard, SlotAvailability, task_availability};
use crate::slot::up_to_date::matches_spec;
use crate::slot::{is_prepared, is_stop_first, self_terminated, status_time};

/// Update progress of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SlotPhase {
    /// The slot's update has not started or is complete.
    Idle,
    /// The new task is waiting for a node.
    Pending,
    /// In progress until the new task changes state.
    InProgress,
    /// The slot counts as in progress until the update delay ends at the given time.
    DelayedUntil(UnixTime),
}

impl SlotPhase {
    fn is_in_progress(self) -> bool {
        matches!(self, SlotPhase::InProgress | SlotPhase::DelayedUntil(_))
    }
}

/// A service's update or rollback, with the configuration that applies to it.
struct RollingUpdate<'s> {
    service: &'s Service,
    config: UpdateConfig,
    started_at: UnixTime,
    rolling_back: bool,
}

/// Sets the current spec version on tasks that already match the current spec, so that they are
/// reported as up to date. Also gives them the current readiness check.
pub(crate) fn adopt_matching_tasks(pass: &mut Pass<'_>, service: &Service) {
    let adopted: Vec<IdBuf<Task>> = pass
        .tasks_of_service(service.id())
        .filter(|t| t.should_run() && t.spec_version != service.spec_version)
        .filter(|t| matches_spec(pass, service, t))
        .map(|t| t.id().to_owned())
        .collect();

    for id in adopted {
        pass.edit_task(&id, |t| {
            t.spec_version = service.spec_version;
            t.restart_count = 0;
            t.earlier_crashes.clear();
        });
    }
    recheck_tasks(pass, service);
}

/// Advances the service's update.
pub(crate) fn advance_update(pass: &mut Pass<'_>, service: &Service, wakeup: &mut WakeupTime) {
    match service.update_state() {
        // During a canary release, the regular tasks are replaced only after the promotion.
        _ if service.canary.is_some() => return,
        UpdateState::UpdatePaused | UpdateState::RollbackPaused => {
            let resumes = service.update_status.as_ref().is_some_and(|s| s.resumes_when_ready);
            if !resumes || service.late_task(pass.tasks_of_service(service.id())).is_some() {
                return;
            }
            resume(pass, service);
        }
        UpdateState::Updating | UpdateState::RollbackStarted => {}
        UpdateState::UpdateNone | UpdateState::UpdateCompleted | UpdateState::RollbackCompleted => {
            if !has_outdated_slots(pass, service) && !is_rechecking(pass, service) {
                return;
            }
            mark_started(pass, service);
        }
    }

    let Some(service) = pass.service(service.id()).cloned() else { return };
    let wait_reason = depends_on::wait_reason(pass, &service);
    set_progress_message(pass, &service, wait_reason.as_deref());
    if wait_reason.is_some() {
        return;
    }

    // Read the service again, because its status message may have changed.
    let Some(service) = pass.service(service.id()).cloned() else { return };
    let update = RollingUpdate::new(&service, pass.now);
    if let Some(last_serving) = update.advance(pass, wakeup) {
        let reason = format!(
            "{last_serving} is the only task serving requests and will be replaced when another \
             task is running"
        );
        set_progress_message(pass, &service, Some(&reason));
    }
}

/// Returns whether a task that the update keeps has yet to pass the check for new ports or routes.
fn is_rechecking(pass: &Pass<'_>, service: &Service) -> bool {
    let mut tasks = pass.tasks_of_service(service.id());
    tasks.any(|task| task.is_being_rechecked() && service.is_current_task(task))
}

fn has_outdated_slots(pass: &Pass<'_>, service: &Service) -> bool {
    // Usually all tasks are up to date, and grouping them by slot can be skipped.
    if pass.tasks_of_service(service.id()).all(|task| matches_spec(pass, service, task)) {
        return false;
    }

    // No update has started, so no stored task counts as created by it.
    let started_index = pass.view.version();
    let slots = slot_updates(pass, service, started_index);
    slots.iter().any(|slot| slot.needs_update || !slot.old_tasks.is_empty())
}

/// Returns the number of additional slots in which a new task can start while the old one is
/// running. This limit is needed because many pending tasks may be scheduled simultaneously.
pub(crate) fn start_first_capacity(pass: &Pass<'_>, service: &Service) -> usize {
    let Some(status) = service.update_status.as_ref() else { return usize::MAX };
    if !matches!(status.state(), UpdateState::Updating | UpdateState::RollbackStarted) {
        return usize::MAX;
    }

    let update = RollingUpdate::new(service, pass.now);
    let slots = slot_updates(pass, service, status.started_index);
    let started = slots.iter().filter(|slot| match update.phase(pass, slot) {
        SlotPhase::DelayedUntil(_) => true,
        SlotPhase::InProgress => slot.is_overlapping(),
        SlotPhase::Idle | SlotPhase::Pending => false,
    });
    update.parallelism().saturating_sub(started.count())
}

impl<'s> RollingUpdate<'s> {
    fn new(service: &'s Service, now: UnixTime) -> RollingUpdate<'s> {
        let status = service.update_status.as_ref();
        let rolling_back = status.is_some_and(|s| s.state() == UpdateState::RollbackStarted);
        let parallelism = defaults::UPDATE_PARALLELISM;
        let config = service.update_config().copied();
        let config = config.unwrap_or(UpdateConfig { parallelism, ..Default::default() });
        let started_at = status.and_then(|s| s.started_at.as_ref()).map_or(now, UnixTime::from);
        RollingUpdate { service, config, started_at, rolling_back }
    }

    fn parallelism(&self) -> usize {
        match self.config.parallelism {
            0 => usize::MAX,
            n => usize::try_from(n).unwrap_or(usize::MAX),
        }
    }

    /// Advances the update. Returns the name of the last serving task if it blocks progress.
    fn advance(&self, pass: &mut Pass<'_>, wakeup: &mut WakeupTime) -> Option<String> {
        let started_index = self.service.update_status.as_ref().map_or(0, |s| s.started_index);
        let slots = slot_updates(pass, self.service, started_index);

        if let Some(failed) = self.check_failure_ratio(&slots) {
            let reason = format!("due to failure or early termination of task {failed}");
            self.roll_back_or_pause(pass, &reason);
            return None;
        }
        if self.check_late_tasks(pass, &slots).is_break() || self.check_requests(pass).is_break() {
            return None;
        }

        let phases: Vec<SlotPhase> = slots.iter().map(|slot| self.phase(pass, slot)).collect();
        for phase in &phases {
            if let SlotPhase::DelayedUntil(time) = phase {
                wakeup.request_at(*time);
            }
        }

        // A stop-first slot is counted from the stop of its old task until its update is complete.
        // The parallelism limits the number of such slots.
        let stopped_count = slots
            .iter()
            .zip(&phases)
            .filter(|(slot, phase)| slot.old_tasks.is_empty() && phase.is_in_progress())
            .count();
        let stop_first_capacity = self.parallelism().saturating_sub(stopped_count);
        let last_serving =
            self.stop_replaced_tasks(pass, slots.iter().zip(&phases), stop_first_capacity);

        // Update slots with earlier failures last, so that they do not block the rest. Among
        // equals, update non-running slots first, and then those that get no traffic, so that the
        // leader of a replicated application changes only once.
        let (abandoned, mut outdated): (Vec<&SlotUpdate>, Vec<&SlotUpdate>) =
            slots.iter().filter(|slot| slot.needs_update).partition(|slot| slot.is_abandoned());
        outdated.sort_by_key(|slot| {
            let is_withheld = slot.old_tasks.iter().any(|task| task.withholding_check().is_some());
            (slot.failure_count(), slot.is_old_task_running(), !is_withheld)
        });
        let in_progress_count = phases.iter().filter(|phase| phase.is_in_progress()).count();
        for slot in outdated.iter().take(self.parallelism().saturating_sub(in_progress_count)) {
            self.start_slot_update(pass, slot, wakeup);
        }

        // The delay separates batches, so only the monitor period follows the last one.
        let is_done = outdated.is_empty()
            && !is_rechecking(pass, self.service)
            && slots.iter().zip(&phases).all(|(slot, phase)| {
                matches!(phase, SlotPhase::Idle | SlotPhase::DelayedUntil(_))
                    && (slot.old_tasks.is_empty() || slot.is_abandoned())
            });
        if is_done {
            // If a slot was abandoned, the update cannot complete. The status names the last task
            // that failed.
            match abandoned.iter().flat_map(|slot| &slot.attempts).next_back() {
                Some(failed) => self.pause(pass, &failed.slot_name()),
                None => self.finish(pass, &slots, wakeup),
            }
        }

        last_serving
    }

    /// Stops old tasks once their replacement is running or, for stop-first slots, prepared. At
    /// most `stop_first_capacity` stop-first slots are stopped. Returns the name of the last
    /// serving task if it blocks progress.
    fn stop_replaced_tasks<'p>(
        &self,
        pass: &mut Pass<'_>,
        slots: impl Iterator<Item = (&'p SlotUpdate, &'p SlotPhase)>,
        mut stop_first_capacity: usize,
    ) -> Option<String> {
        let mut availability =
            AvailabilityGuard::for_service(pass, self.service, Some(&self.config));
        let mut last_serving = None;

        for (slot, phase) in slots.filter(|(slot, _)| !slot.old_tasks.is_empty()) {
            let is_replaced = slot.has_completed()
                || slot.up_to_date_tasks.iter().any(|task| task.state() == TaskState::Running);
            if !is_replaced {
                if stop_first_capacity == 0 || !self.must_stop_first(pass, slot, *phase) {
                    continue;
                }
                if !availability.try_stop(&slot.slot) {
                    last_serving =
                        last_serving.or_else(|| slot.old_tasks.last().map(Task::slot_name));
                    continue;
                }
                stop_first_capacity -= 1;
            }

            for task in &slot.old_tasks {
                pass.raise_desired_state(task.id(), TaskState::Shutdown);
            }
        }

        last_serving
    }

    /// Returns whether the slot's new task cannot make progress until the old one has stopped.
    fn must_stop_first(&self, pass: &Pass<'_>, slot: &SlotUpdate, phase: SlotPhase) -> bool {
        // If two services swap host ports or addresses, neither new task can be scheduled while
        // the other service's old task is running. Stopping the old tasks ends the deadlock.
        let holds_obsolete_resource = phase == SlotPhase::Pending
            && slot.old_tasks.iter().any(|task| {
                self.has_obsolete_host_port(task) || has_obsolete_address(self.service, task)
            });

        holds_obsolete_resource
            || slot
                .up_to_date_tasks
                .iter()
                .any(|task| is_prepared(pass, task) && is_stop_first(self.service, task))
    }

    /// Returns whether the task holds a host port that the service no longer publishes.
    fn has_obsolete_host_port(&self, task: &Task) -> bool {
        let desired = self.service.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
        let ports = task.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
        let mut host_ports =
            ports.iter().filter(|p| p.mode() == PublishMode::Host && p.published != 0);

        // Searching a range of thousands of ports for each of them would slow every pass down.
        ports != desired
            && host_ports.any(|port| !desired.iter().any(|other| conflicts_on_host(port, other)))
    }

    /// Returns the slot's update progress.
    fn phase(&self, pass: &Pass<'_>, slot: &SlotUpdate) -> SlotPhase {
        // Skip tasks stopped for external reasons, such as a node failure. They do not indicate
        // whether the new spec works.
        let Some(first) =
            slot.attempts.iter().find(|task| task.should_run() || self_terminated(task))
        else {
            return SlotPhase::Idle;
        };
        let replaces_skipped_task = slot.attempts.first().is_some_and(|t| t.id != first.id);

        let delay_starts_at = match first.state() {
            TaskState::Running => running_since(first),
            state if state > TaskState::Running => status_time(first),
            // The update tolerates the late task, or it would not advance.
            _ if first.is_late() => return SlotPhase::Idle,
            // An earlier task of this update was stopped from outside, for example because its node
            // failed. If its replacement is not starting, the slot must not block the others.
            _ if replaces_skipped_task
                && task_availability(pass, first) != SlotAvailability::Starting =>
            {
                return SlotPhase::Idle;
            }
            _ if NodeCondition::for_task(pass, first) != NodeCondition::Healthy => {
                return SlotPhase::Idle;
            }
            // An unschedulable task does not block other slots either, as long as the old task
            // keeps running.
            TaskState::Pending if !slot.old_tasks.is_empty() => return SlotPhase::Pending,
            _ => return SlotPhase::InProgress,
        };

        let delay = to_std_or(self.config.delay.as_ref(), Duration::ZERO);
        let until = delay_starts_at + delay;
        if until > pass.now { SlotPhase::DelayedUntil(until) } else { SlotPhase::Idle }
    }

    /// Creates the slot's new task. The old task keeps running until the new one is prepared, so a
    /// missing image or command causes no downtime.
    fn start_slot_update(&self, pass: &mut Pass<'_>, slot: &SlotUpdate, wakeup: &mut WakeupTime) {
        let created = match slot.attempts.iter().rfind(|t| self_terminated(t)) {
            Some(failed) => retry_replacement(pass, self.service, failed, TaskState::Ready, wakeup),
            None => create_task(pass, self.service, &slot.slot, TaskState::Ready),
        };
        let Some(id) = created else { return };
        take_over_requirements(pass, self.service, &id, &slot.old_tasks);
    }
}

/// Returns the time at which the task entered the running state.
fn running_since(task: &Task) -> UnixTime {
    task.running_since.as_ref().map_or_else(|| status_time(task), UnixTime::from)
}
