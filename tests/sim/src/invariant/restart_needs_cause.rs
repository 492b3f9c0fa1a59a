//! A running task is stopped only if its service or node has changed, or another task replaces it.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::object::Stored;
use swarm_api::{Node, NodeAvailability, Service, Task, TaskState};
use swarm_raft_store::View;

use super::store::StoreInvariant;

#[derive(Default)]
pub struct RestartNeedsCause {
    /// Tasks that were running with desired state `Running` in the previous version.
    running_tasks: BTreeSet<String>,
    previous_version: u64,
}

impl StoreInvariant for RestartNeedsCause {
    fn check(&mut self, view: &View) -> Result<(), String> {
        let is_running = |task: &Task| task.state() == TaskState::Running;
        for task in self
            .running_tasks
            .iter()
            .filter_map(|id| view.get::<Task>(id))
            .filter(|t| is_running(t))
        {
            if task.desired_state() >= TaskState::Shutdown && !self.has_cause(view, task) {
                return Err(format!(
                    "restart needs cause: running task {} was shut down without a cause",
                    task.id
                ));
            }
        }
        let mut slots: BTreeMap<_, Vec<&Task>> = BTreeMap::new();
        for task in view.tasks_by_desired_state(TaskState::Running).filter(|t| !t.is_terminal()) {
            let node = if task.slot == 0 { task.node_id.as_str() } else { "" };
            slots.entry((&task.service_id, task.slot, node)).or_default().push(task);
        }
        // In a slot with two tasks, one is expected to stop.
        let sole_tasks = slots.into_values().filter(|tasks| tasks.len() == 1).flatten();
        self.running_tasks = sole_tasks.filter(|t| is_running(t)).map(|t| t.id.clone()).collect();
        self.previous_version = view.version();
        Ok(())
    }
}

impl RestartNeedsCause {
    fn has_cause(&self, view: &View, task: &Task) -> bool {
        // A task is expected to stop when its service has been removed.
        let Some(service) = view.get::<Service>(&task.service_id) else { return true };
        let changed_since_previous = |version: u64| version > self.previous_version;
        let availability = |node: &Node| node.spec.as_ref().map(|s| s.availability());
        let node_changed = view.get::<Node>(&task.node_id).is_none_or(|node| {
            let is_available = availability(node) != Some(NodeAvailability::Drain);
            changed_since_previous(node.version()) || !node.is_ready() || !is_available
        });
        task.desired_state() == TaskState::Remove
            || !task.eviction_reason.is_empty()
            || node_changed
            || service.spec_version != task.spec_version
            || changed_since_previous(service.version())
    }
}
