//! Accessors for tasks.

use crate::generated::{ContainerSpec, Task, TaskState, TaskStatus};
use crate::object::annotation_name;
use crate::sanitize;

impl Task {
    /// Returns the observed state, as reported by the agent or set by the manager before assignment.
    pub fn state(&self) -> TaskState {
        self.status.as_ref().map_or(TaskState::New, |s| s.state())
    }

    /// Returns whether the task should run, meaning that its desired state precedes `Shutdown`.
    pub fn should_run(&self) -> bool {
        self.desired_state() < TaskState::Shutdown
    }

    /// Returns whether the task is in a terminal state. A terminated task never runs again.
    pub fn is_terminal(&self) -> bool {
        self.state() > TaskState::Running
    }

    /// Returns whether the task is assigned to a node and has not been reported as terminated.
    pub fn occupies_node(&self) -> bool {
        (TaskState::Assigned..=TaskState::Running).contains(&self.state())
    }

    /// Returns whether this is a job task that completed successfully. Such a task is never replaced.
    pub fn is_completed_job_task(&self) -> bool {
        self.state() == TaskState::Complete && self.desired_state() == TaskState::Complete
    }

    /// Returns the container spec.
    pub fn container(&self) -> Option<&ContainerSpec> {
        self.spec.as_ref()?.container.as_ref()
    }

    /// Returns the service name at the time the task was created.
    pub fn service_name(&self) -> &str {
        annotation_name(self.service_annotations.as_ref())
    }

    /// Returns the display name: `service.slot`, or `service.nodeid` for a global service.
    pub fn slot_name(&self) -> String {
        let service = self.service_name();
        match self.slot {
            0 => format!("{service}.{}", self.node_id),
            slot => format!("{service}.{slot}"),
        }
    }

    /// Returns `service.slot.taskid`, which is the task's container name and DNS name.
    pub fn full_name(&self) -> String {
        format!("{}.{}", self.slot_name(), self.id)
    }
}

impl TaskStatus {
    /// Truncates the message and error. Their text can originate from an image, container or registry, and every manager
    /// stores it for every task.
    pub fn truncate_messages(&mut self) {
        sanitize::truncate_middle(&mut self.message, sanitize::MAX_MESSAGE_LEN);
        sanitize::truncate_middle(&mut self.err, sanitize::MAX_MESSAGE_LEN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::Annotations;

    #[test]
    fn name_includes_slot_or_node_id() {
        let annotations = Annotations { name: "web".into(), ..Annotations::default() };
        let mut task = Task { id: "t1".into(), slot: 3, node_id: "n1".into(), ..Task::default() };
        task.service_annotations = Some(annotations);
        assert_eq!(task.full_name(), "web.3.t1");
        task.slot = 0;
        assert_eq!(task.full_name(), "web.n1.t1");
    }

    #[test]
    fn task_states_are_ordered_by_lifecycle() {
        assert!(TaskState::Assigned < TaskState::Accepted);
        assert!(TaskState::Running < TaskState::Complete);
    }
}
