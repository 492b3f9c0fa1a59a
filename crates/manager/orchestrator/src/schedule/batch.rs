//! Batches of pending tasks. Within a batch, tasks with named volumes are placed first. Tasks with
//! a higher priority therefore belong to an earlier batch; otherwise a preempted task would take
//! back the resources that it has freed.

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
        // Each boundary starts a batch, from the highest priority down. The number of boundaries
        // at or above a group's priority is therefore the position of its batch.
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
