//! Divides pending tasks into batches, which are scheduled one after another.
//!
//! Within a batch, tasks with named volumes are placed first, regardless of priority. Tasks with a
//! higher priority must therefore be in an earlier batch. Otherwise, the replacement of a preempted
//! task with volumes would take back the resources that were freed for the preempting task.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Service, Task};
use swarm_spec::volume::claim;

use super::PendingTasks;
use crate::pass::Pass;
use crate::slot::bound_copy::mounted_names;

/// Splits `pending` into batches in scheduling order. A batch begins at each priority that has
/// tasks with named volumes.
pub(super) fn split_by_priority(pass: &Pass<'_>, pending: PendingTasks) -> Vec<PendingTasks> {
    let creators = creator_priorities(pass, &pending);
    // The priorities at which a new batch begins.
    let mut boundaries = BTreeSet::new();
    let mut groups = Vec::new();
    for (key, tasks) in pending {
        let Some(service) = pass.service(&key.0) else { continue };
        let mut priority = service.priority();
        if has_named_mounts(&tasks) {
            // A reader is bound only to an existing volume, so it must not precede the writer that
            // creates the volume.
            for name in tasks.iter().flat_map(|task| mounted_names(service, task)) {
                if let Some(&creator_priority) = creators.get(&name) {
                    priority = priority.min(creator_priority);
                }
            }
            boundaries.insert(priority);
        }
        groups.push((priority, key, tasks));
    }

    let mut batches: BTreeMap<usize, PendingTasks> = BTreeMap::new();
    for (priority, key, tasks) in groups {
        // With boundaries 10 and 5, priorities above 10 are in batch 0, those from 10 down to 6 in
        // batch 1, and the rest in batch 2.
        let batch = boundaries.range(priority..).count();
        batches.entry(batch).or_default().insert(key, tasks);
    }
    batches.into_values().collect()
}

/// Returns the highest priority among the pending writers of each volume that does not exist yet,
/// by volume name.
fn creator_priorities(pass: &Pass<'_>, pending: &PendingTasks) -> BTreeMap<String, i32> {
    let mut priorities: BTreeMap<String, i32> = BTreeMap::new();
    for task in pending.values().filter(|tasks| has_named_mounts(tasks)).flatten() {
        let Some(service) = pass.service(task.service_id()) else { continue };
        for name in new_volume_names(pass, service, task) {
            let highest = priorities.entry(name).or_insert(i32::MIN);
            *highest = service.priority().max(*highest);
        }
    }
    priorities
}

/// Returns the names of the volumes that placing the task would create.
fn new_volume_names(pass: &Pass<'_>, service: &Service, task: &Task) -> Vec<String> {
    let Some(spec) = task.spec.as_deref() else { return Vec::new() };
    let claims = claim::claims(service, spec, task.slot).into_iter();
    let new = claims.filter(|c| c.is_stateful() && pass.volume_by_name(&c.name).is_none());
    new.map(|c| c.name).collect()
}

/// Returns whether the tasks, which have the same spec version, mount a named volume.
fn has_named_mounts(tasks: &[Task]) -> bool {
    let spec = tasks.first().and_then(|task| task.spec.as_deref());
    spec.is_some_and(|spec| claim::named_mounts(spec).next().is_some())
}
