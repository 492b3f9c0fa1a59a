//! The tasks of a canary release.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::id::IdBuf;
use swarm_api::{Service, Task, TaskState};

use crate::pass::Pass;
use crate::slot::new_task::create_task;
use crate::slot::readiness::take_over_requirements;
use crate::slot::serving::{SlotAvailability, task_availability};
use crate::slot::up_to_date::matches_spec;
use crate::slot::{Slot, replicas, self_terminated, target_state};
use crate::volume::replica;

/// Returns the service's regular tasks, except those of removed slots.
fn regular_tasks<'p>(pass: &'p Pass<'_>, service: &'p Service) -> impl Iterator<Item = &'p Task> {
    let tasks = pass.tasks_of_service(service.id());
    tasks.filter(|task| !task.canary && task.desired_state() < TaskState::Remove)
}

/// Returns the canary tasks of the current version, including terminated ones.
fn canary_tasks<'p>(pass: &'p Pass<'_>, service: &'p Service) -> impl Iterator<Item = &'p Task> {
    let tasks = pass.tasks_of_service(service.id());
    tasks.filter(|task| task.canary && task.spec_version == service.spec_version)
}

fn is_serving(pass: &Pass<'_>, task: &Task) -> bool {
    task.should_run() && task_availability(pass, task) == SlotAvailability::Serving
}

/// Returns whether there is a stable version to compare the canary with.
///
/// A service without any regular task counts as having one, because it may just have been scaled
/// up. If it has tasks but none can run, a canary would protect nothing and only delay the update,
/// which is probably the fix.
pub fn has_stable_version(pass: &Pass<'_>, service: &Service) -> bool {
    if regular_tasks(pass, service).next().is_none() {
        return true;
    }

    regular_tasks(pass, service).any(|task| {
        task.should_run()
            && !matches_spec(pass, service, task)
            && task_availability(pass, task) != SlotAvailability::Vacant
    })
}

/// Returns whether the service is a single replica with data. A canary would write to the same
/// directory, or accept writes to a volume that is then discarded.
pub fn has_only_copy(pass: &Pass<'_>, service: &Service) -> bool {
    replicas(service) == 1
        && regular_tasks(pass, service).any(|task| replica::has_data(pass, service, task))
}

/// Returns the number of canary tasks that accept requests.
pub fn serving_count(pass: &Pass<'_>, service: &Service) -> u64 {
    canary_tasks(pass, service).filter(|task| is_serving(pass, task)).count() as u64
}

/// Describes the last failure if more canary tasks have failed than the update tolerates. Unlike in
/// a rolling update, a failure counts even after the monitor period.
pub fn excessive_failure(pass: &Pass<'_>, service: &Service) -> Option<String> {
    let failed: Vec<&Task> =
        canary_tasks(pass, service).filter(|t| self_terminated(t) || t.is_late()).collect();
    let last = failed.iter().max_by_key(|task| pass.creation_order(task))?;
    let tolerated = service.update_config().map_or(0.0, |config| config.max_failure_ratio);
    let ratio = failed.len() as f32 / replicas(service).max(1) as f32;
    let failure = if last.is_late() { last.describe_late() } else { last.describe_failure() };
    (ratio > tolerated).then_some(failure)
}

/// Handles the canary tasks that are not part of a release in progress. The running tasks of a
/// promoted version become regular tasks, and all others stop. A stopped task is kept as history
/// for as long as the regular slot with the same number exists.
pub fn release_obsolete(pass: &mut Pass<'_>, service: &Service) {
    let obsolete: Vec<Task> = pass
        .tasks_of_service(service.id())
        .filter(|task| {
            task.canary && (service.canary.is_none() || !matches_spec(pass, service, task))
        })
        .cloned()
        .collect();
    if obsolete.is_empty() {
        return;
    }

    let regular_slots: BTreeSet<u64> = regular_tasks(pass, service).map(|task| task.slot).collect();
    let with_volumes = replica::slots_with_volumes(pass, service);
    for task in obsolete {
        // A canary task lacks the anonymous volumes of the replica that it would replace.
        let is_usable = is_serving(pass, &task) && !with_volumes.contains(&task.slot);
        if is_usable && matches_spec(pass, service, &task) {
            pass.edit_task(task.id(), |task| task.canary = false);
        } else if regular_slots.contains(&task.slot) {
            pass.raise_desired_state(task.id(), TaskState::Shutdown);
        } else {
            pass.raise_desired_state(task.id(), TaskState::Remove);
        }
    }
}

/// Adds or removes canary slots until there are `target`. Each canary slot has the number of the
/// regular slot that its task takes over after the promotion.
pub fn scale(pass: &mut Pass<'_>, service: &Service, target: u64) {
    let target = usize::try_from(target).unwrap_or(usize::MAX);
    let regular: BTreeSet<u64> = regular_tasks(pass, service).map(|task| task.slot).collect();

    let mut occupied: BTreeMap<u64, Vec<IdBuf<Task>>> = BTreeMap::new();
    for task in canary_tasks(pass, service) {
        // A failed task occupies its slot until the restart policy replaces it.
        let awaits_restart = self_terminated(task) && task.desired_state() < TaskState::Remove;
        if task.should_run() || awaits_restart {
            occupied.entry(task.slot).or_default().push(task.id().to_owned());
        }
    }

    // Prefer to keep the canary slots that have a regular slot to replace.
    let mut ranked: Vec<(&u64, &Vec<IdBuf<Task>>)> = occupied.iter().collect();
    ranked.sort_by_key(|(number, _)| !regular.contains(*number));
    for id in ranked.into_iter().skip(target).flat_map(|(_, ids)| ids) {
        pass.raise_desired_state(id, TaskState::Remove);
    }

    // Use the numbers of existing regular slots first. If the service is being scaled up, its
    // missing regular slots are created later in this pass with the lowest free numbers, so use
    // those next.
    let free_numbers = (1..).filter(|number| !regular.contains(number));
    let numbers = regular.iter().copied().chain(free_numbers);
    let missing = target.saturating_sub(occupied.len()).min(pass.remaining_capacity().max(1));
    for number in numbers.filter(|number| !occupied.contains_key(number)).take(missing) {
        let slot = Slot { number, canary: true, ..Slot::default() };
        let Some(id) = create_task(pass, service, &slot, target_state(service)) else { continue };

        // A promotion lets this task replace the regular one without a further check.
        let replaced = regular_tasks(pass, service).filter(|task| task.slot == number);
        let replaced: Vec<Task> = replaced.cloned().collect();
        take_over_requirements(pass, service, &id, &replaced);
    }
}
