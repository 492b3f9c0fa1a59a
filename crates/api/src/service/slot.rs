//! Task slots: numbered for replicated services, and one per node for global services.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::object::Stored;
use crate::{Task, TaskState};

/// Tasks by slot number and node ID. The node ID is empty for replicated services, and the number
/// is 0 for global services.
pub type Slots<'a> = BTreeMap<(u64, &'a str), Vec<&'a Task>>;

/// Groups the tasks of a service by slot, excluding tasks that are pending removal. Within a slot,
/// the tasks that should run come first, and newer tasks precede older ones.
pub fn group<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> Slots<'a> {
    let mut slots = Slots::new();
    for task in tasks.into_iter().filter(|task| task.desired_state() < TaskState::Remove) {
        let node = if task.slot == 0 { task.node_id.as_str() } else { "" };
        slots.entry((task.slot, node)).or_default().push(task);
    }

    for tasks in slots.values_mut() {
        tasks.sort_by_key(|task| (!task.should_run(), Reverse(task.created_index())));
    }
    slots
}

/// Returns how often the tasks of a service were restarted with their current spec after they had
/// exited.
pub fn restart_count<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> u64 {
    let slots = group(tasks);
    slots.values().filter_map(|tasks| tasks.first()).map(|task| u64::from(task.restart_count)).sum()
}
