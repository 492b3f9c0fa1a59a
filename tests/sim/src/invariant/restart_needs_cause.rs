//! A running task is stopped only if its service or node has changed, or another task replaces it.
//! A node that is down is not a cause until the replacement has a node.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{NodeAvailability, Service, Task, TaskState, Volume};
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
        for id in &self.running_tasks {
            let Some(task) = view.get::<Task>(Id::new(id)) else { continue };
            let is_being_stopped =
                task.state() == TaskState::Running && task.desired_state() >= TaskState::Shutdown;
            if is_being_stopped && !self.has_cause(view, task) {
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
        self.running_tasks.clear();
        for tasks in slots.values() {
            if let [task] = tasks[..]
                && task.state() == TaskState::Running
            {
                self.running_tasks.insert(task.id.clone());
            }
        }
        self.previous_version = view.version();
        Ok(())
    }
}

impl RestartNeedsCause {
    fn has_cause(&self, view: &View, task: &Task) -> bool {
        // A task is expected to stop when its service has been removed.
        let Some(service) = view.get::<Service>(task.service_id()) else { return true };
        let Some(node) = view.node_of(task) else { return true };

        let is_drained =
            node.spec.as_ref().is_some_and(|spec| spec.availability() == NodeAvailability::Drain);
        let node_changed = if node.is_down() && !service.is_job() {
            is_replaced(view, task) || is_drained
        } else {
            node.version() > self.previous_version || !node.is_ready() || is_drained
        };
        let service_changed =
            service.version() > self.previous_version || service.spec_version != task.spec_version;

        task.desired_state() == TaskState::Remove
            || !task.eviction_reason.is_empty()
            || node_changed
            || service_changed
            || (node.is_down() && self.has_volume_changed(view, task))
    }

    fn has_volume_changed(&self, view: &View, task: &Task) -> bool {
        let mut volumes = task.volumes.iter().map(|bound| view.get::<Volume>(bound.volume_id()));
        volumes.any(|volume| volume.is_none_or(|volume| volume.version() > self.previous_version))
    }
}

/// Returns whether another task of the slot should run, and has a node.
fn is_replaced(view: &View, task: &Task) -> bool {
    let mut tasks = view.tasks_by_service(task.service_id());
    tasks.any(|other| other.slot == task.slot && other.should_run() && other.node_id().is_some())
}
