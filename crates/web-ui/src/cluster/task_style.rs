//! Maps a task's actual and desired state to a display style.

use swarm_api::{Node, Task, TaskState};

/// Display state of a task, which determines its color and shape.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskStyle {
    /// The task failed or is in a crash loop.
    Failed,
    /// The task is unscheduled or blocked.
    Waiting,
    Starting,
    /// The task's node is down.
    Unknown,
    Stopping,
    Running,
    /// The task terminated normally.
    Finished,
}

impl TaskStyle {
    /// Returns the style for `task`. `node` is the task's node, if assigned.
    pub fn for_task(task: &Task, node: Option<&Node>) -> Self {
        let is_node_down = node.is_some_and(Node::is_down);
        match task.state() {
            TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => Self::Failed,
            TaskState::Complete | TaskState::Shutdown | TaskState::Remove => Self::Finished,
            _ if is_node_down => Self::Unknown,
            _ if !task.should_run() => Self::Stopping,
            TaskState::Running => Self::Running,
            _ if task.consecutive_failures > 0 => Self::Failed,
            TaskState::New | TaskState::Pending => Self::Waiting,
            _ => Self::Starting,
        }
    }

    /// Returns the name used in style sheets and labels.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Waiting => "waiting",
            Self::Starting => "starting",
            Self::Unknown => "unknown",
            Self::Stopping => "stopping",
            Self::Running => "running",
            Self::Finished => "finished",
        }
    }
}

/// Returns whether the cluster map page shows the task, because it should be running or is still on
/// its node.
pub fn is_on_map(task: &Task) -> bool {
    let has_finished = task.state() == TaskState::Complete;
    (task.should_run() && !has_finished) || task.occupies_node()
}

#[cfg(test)]
mod tests {
    use swarm_api::{NodeState, NodeStatus, TaskStatus};

    use super::*;

    fn task(state: TaskState, desired: TaskState) -> Task {
        let status = TaskStatus { state: state.into(), ..TaskStatus::default() };
        Task { status: Some(status), desired_state: desired.into(), ..Task::default() }
    }

    #[test]
    fn crash_looping_task_is_styled_as_failed() {
        let starting = task(TaskState::Starting, TaskState::Running);
        assert_eq!(TaskStyle::for_task(&starting, None), TaskStyle::Starting);
        let restarted = Task { consecutive_failures: 2, ..starting };
        assert_eq!(TaskStyle::for_task(&restarted, None), TaskStyle::Failed);
    }

    #[test]
    fn task_on_down_node_is_unknown() {
        let mut node = Node::default();
        let running = task(TaskState::Running, TaskState::Running);
        assert_eq!(TaskStyle::for_task(&running, Some(&node)), TaskStyle::Running);
        let down = NodeStatus { state: NodeState::NodeDown.into(), ..NodeStatus::default() };
        node.status = Some(down);
        assert_eq!(TaskStyle::for_task(&running, Some(&node)), TaskStyle::Unknown);
    }

    #[test]
    fn map_shows_desired_and_active_tasks() {
        use TaskState::{Complete, Failed, Pending, Running, Shutdown};
        for (state, desired, expected) in [
            (Running, Running, true),
            (Running, Shutdown, true),
            (Pending, Running, true),
            (Shutdown, Shutdown, false),
            (Failed, Shutdown, false),
            (Complete, Complete, false),
        ] {
            assert_eq!(is_on_map(&task(state, desired)), expected, "{state:?} {desired:?}");
        }
    }
}
