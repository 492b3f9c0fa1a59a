//! Task summaries by service. They are maintained with every write, so listing services does not
//! read their tasks.

use imbl::{OrdMap, OrdSet};
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{Service, Task, TaskState};

use super::key::Key;

/// Summary of a service's tasks. If two committed views of one store have equal summaries for a
/// service, they also have equal tasks for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskSummary {
    /// Number of tasks in any state.
    pub total: u64,
    /// Number of tasks that should run and are running, on nodes that are not down.
    pub running: u64,
    /// Upper bound on the versions of the tasks.
    last_write: u64,
}

/// The summaries of all services that have tasks.
#[derive(Clone, Default)]
pub(crate) struct TaskSummaries {
    by_service: OrdMap<Key, TaskSummary>,
    down_nodes: OrdSet<Key>,
}

impl TaskSummaries {
    pub(crate) fn get(&self, service_id: &Id<Service>) -> TaskSummary {
        self.by_service.get(&Key::from(service_id)).copied().unwrap_or_default()
    }

    /// Replaces `old` with `new`. `None` means that the task does not exist.
    pub(crate) fn update_task(&mut self, old: Option<&Task>, new: Option<&Task>) {
        // Add before subtracting. Otherwise an update of a service's only task would remove the
        // summary in between.
        if let Some(task) = new {
            let running = self.count_as_running(task);
            let service = Key::from(task.service_id());
            let last_write = task.version();
            if let Some(summary) = self.by_service.get_mut(&service) {
                summary.total += 1;
                summary.running += running;
                summary.last_write = summary.last_write.max(last_write);
            } else {
                self.by_service.insert(service, TaskSummary { total: 1, running, last_write });
            }
        }

        let Some(task) = old else { return };
        let service = Key::from(task.service_id());
        let running = self.count_as_running(task);
        let Some(summary) = self.by_service.get_mut(&service) else { return };
        summary.total -= 1;
        summary.running -= running;
        if summary.total == 0 {
            self.by_service.remove(&service);
        }
    }

    /// Records that a node has become down or is no longer down. `tasks` are all tasks of the node.
    pub(crate) fn update_node<'a>(
        &mut self,
        node_id: Key,
        is_down: bool,
        tasks: impl Iterator<Item = &'a Task>,
    ) {
        if is_down {
            self.down_nodes.insert(node_id);
        } else {
            self.down_nodes.remove(&node_id);
        }

        for task in tasks.filter(|task| is_running(task)) {
            if let Some(summary) = self.by_service.get_mut(&Key::from(task.service_id())) {
                summary.running = if is_down { summary.running - 1 } else { summary.running + 1 };
            }
        }
    }

    /// Returns the task's contribution to [`TaskSummary::running`], which is 0 or 1.
    fn count_as_running(&self, task: &Task) -> u64 {
        if !is_running(task) {
            return 0;
        }

        let is_node_down =
            task.node_id().is_some_and(|id| self.down_nodes.contains(&Key::from(id)));
        if is_node_down { 0 } else { 1 }
    }
}

fn is_running(task: &Task) -> bool {
    task.state() == TaskState::Running && task.should_run()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use swarm_api::{Kind, Node, NodeState, NodeStatus, TaskStatus};

    use super::*;
    use crate::View;
    use crate::tables::state::State;

    /// Writes or removes a task or a node, as selected by the low bits of `step`.
    fn apply(state: &mut State, step: u16) {
        let bit = |index: u16| (step >> index) & 1;
        let (task_id, node_id) = (format!("t{}", step & 3), format!("n{}", bit(2)));
        let task_state = |index| [TaskState::Running, TaskState::Shutdown][usize::from(bit(index))];
        let object = match (bit(3), bit(4) + bit(5) == 0) {
            (0, true) => return drop(state.remove(Kind::Task, &*task_id)),
            (_, true) => return drop(state.remove(Kind::Node, &*node_id)),
            (0, false) => Task {
                id: task_id,
                node_id,
                service_id: format!("s{}", bit(6)),
                desired_state: task_state(7).into(),
                status: Some(TaskStatus { state: task_state(8).into(), ..TaskStatus::default() }),
                ..Task::default()
            }
            .into_object(),
            (_, false) => {
                let state = [NodeState::NodeReady, NodeState::NodeDown][usize::from(bit(6))].into();
                let status = Some(NodeStatus { state, ..NodeStatus::default() });
                Node { id: node_id, status, ..Node::default() }.into_object()
            }
        };
        state.put(object.into());
    }

    proptest! {
        #[test]
        fn summaries_match_the_tasks(steps in prop::collection::vec(any::<u16>(), 1..60)) {
            let mut state = State::default();
            for step in steps {
                apply(&mut state, step);
                let view = View(state.clone().into());
                for service in ["s0", "s1"] {
                    let tasks = || view.tasks_by_service(Id::new(service));
                    let is_down =
                        |id: &str| view.get(Id::new(id)).is_some_and(Node::is_down);
                    let running = tasks().filter(|t| is_running(t) && !is_down(&t.node_id)).count();
                    let summary = view.task_summary(Id::new(service));
                    prop_assert_eq!(summary.total, tasks().count() as u64);
                    prop_assert_eq!(summary.running, running as u64);
                }
            }
        }
    }
}
