//! Decides on the next step of a task from its state and its desired state. Pure.

use swarm_api::TaskState;

/// What the task actor does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Report that the node has the task.
    Accept,
    /// Get the image, and create network and container.
    Prepare,
    /// Start the container.
    Start,
    /// Wait for the end of the running container.
    Wait,
    /// Stop the container, or do not start it.
    Shutdown,
    /// Wait for a change.
    Idle,
}

/// The step from `state` towards `desired`.
pub fn next(state: TaskState, desired: TaskState) -> Step {
    if state > TaskState::Running {
        return Step::Idle;
    }
    if desired >= TaskState::Shutdown {
        return Step::Shutdown;
    }
    match state {
        TaskState::New | TaskState::Pending | TaskState::Assigned => Step::Accept,
        TaskState::Accepted | TaskState::Preparing => Step::Prepare,
        TaskState::Ready | TaskState::Starting if desired >= TaskState::Running => Step::Start,
        TaskState::Running => Step::Wait,
        _ => Step::Idle,
    }
}

/// The state after a failure in `state`: a task that never started is rejected.
pub fn failure_state(state: TaskState) -> TaskState {
    if state < TaskState::Starting { TaskState::Rejected } else { TaskState::Failed }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advances_from_assigned_to_running() {
        let steps = [
            (TaskState::Assigned, Step::Accept),
            (TaskState::Accepted, Step::Prepare),
            (TaskState::Preparing, Step::Prepare),
            (TaskState::Ready, Step::Start),
            (TaskState::Starting, Step::Start),
            (TaskState::Running, Step::Wait),
            (TaskState::Complete, Step::Idle),
        ];
        for (state, step) in steps {
            assert_eq!(next(state, TaskState::Running), step, "{state:?}");
        }
    }

    #[test]
    fn desired_ready_prepares_without_starting() {
        assert_eq!(next(TaskState::Accepted, TaskState::Ready), Step::Prepare);
        assert_eq!(next(TaskState::Ready, TaskState::Ready), Step::Idle);
    }

    #[test]
    fn shuts_down_once_from_any_active_state() {
        for state in [TaskState::Assigned, TaskState::Preparing, TaskState::Running] {
            assert_eq!(next(state, TaskState::Remove), Step::Shutdown);
        }
        assert_eq!(next(TaskState::Shutdown, TaskState::Remove), Step::Idle);
    }

    #[test]
    fn failure_before_start_is_rejection() {
        assert_eq!(failure_state(TaskState::Preparing), TaskState::Rejected);
        assert_eq!(failure_state(TaskState::Starting), TaskState::Failed);
    }
}
