//! Determines a task's next step from its current and desired states. Performs no I/O.

use swarm_api::{Task, TaskState};

/// Next action of the task actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Report that the node has accepted the task.
    Accept,
    /// Fetch the image and create the sandbox and container.
    Prepare,
    /// Start the container.
    Start,
    /// Wait for the running container to exit.
    Wait,
    /// Stop the container, or prevent it from starting.
    Shutdown,
    /// Wait for a change.
    Idle,
}

/// Returns the next step from `state` toward `desired`.
pub fn next_step(state: TaskState, desired: TaskState) -> Step {
    let has_terminated = state > TaskState::Running;
    if has_terminated {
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

/// Returns whether `state` is *transient*: the task usually leaves it at once, and could resume
/// from the preceding state after a crash, so it need not be reported right away. `Preparing` is
/// not transient, because the task must be in the store before its resources are created.
pub fn is_transient(task: &Task, state: TaskState) -> bool {
    match state {
        TaskState::Accepted => true,
        // The managers publish the task's DNS names when they learn of this state. A clustered
        // application needs those names to become healthy, so the report must not be delayed.
        TaskState::Starting if !task.networks.is_empty() => false,
        // `Ready` and `Starting` are transient if the task may start right away.
        _ => next_step(state, task.desired_state()) == Step::Start,
    }
}

/// Returns the state after a failure in `state`. A task that never started is rejected.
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
            assert_eq!(next_step(state, TaskState::Running), step, "{state:?}");
        }
    }

    #[test]
    fn desired_ready_prepares_without_starting() {
        assert_eq!(next_step(TaskState::Accepted, TaskState::Ready), Step::Prepare);
        assert_eq!(next_step(TaskState::Ready, TaskState::Ready), Step::Idle);
    }

    #[test]
    fn shuts_down_once_from_any_active_state() {
        for state in [TaskState::Assigned, TaskState::Preparing, TaskState::Running] {
            assert_eq!(next_step(state, TaskState::Remove), Step::Shutdown);
        }
        assert_eq!(next_step(TaskState::Shutdown, TaskState::Remove), Step::Idle);
    }

    #[test]
    fn starting_is_reported_at_once_if_task_has_dns_names() {
        let mut task = Task { desired_state: TaskState::Running.into(), ..Task::default() };
        assert!(is_transient(&task, TaskState::Starting));
        task.networks.push(swarm_api::NetworkAttachment::default());
        assert!(!is_transient(&task, TaskState::Starting));
    }

    #[test]
    fn failure_before_start_is_rejection() {
        assert_eq!(failure_state(TaskState::Preparing), TaskState::Rejected);
        assert_eq!(failure_state(TaskState::Starting), TaskState::Failed);
    }
}
