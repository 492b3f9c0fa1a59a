//! Questions about tasks.

use crate::generated::{ContainerSpec, Task, TaskState, TaskStatus};
use crate::object::annotation_name;
use crate::sanitize;

impl Task {
    /// State as the agent reports it, or the manager before assignment.
    pub fn state(&self) -> TaskState {
        self.status.as_ref().map_or(TaskState::New, |s| s.state())
    }

    /// Whether its desired state is to run, or to complete.
    pub fn should_run(&self) -> bool {
        self.desired_state() < TaskState::Shutdown
    }

    /// Whether it has ended. Such a task never runs again.
    pub fn is_terminal(&self) -> bool {
        self.state() > TaskState::Running
    }

    /// Whether it is assigned to a node that has not reported its end.
    pub fn is_on_node(&self) -> bool {
        (TaskState::Assigned..=TaskState::Running).contains(&self.state())
    }

    /// Whether it is a job's task that completed successfully. Such a task is never replaced.
    pub fn has_finished_job(&self) -> bool {
        self.state() == TaskState::Complete && self.desired_state() == TaskState::Complete
    }

    /// Spec of its container.
    pub fn container(&self) -> Option<&ContainerSpec> {
        self.spec.as_ref()?.container.as_ref()
    }

    /// The name that its service had when the task was made.
    pub fn service_name(&self) -> &str {
        annotation_name(self.service_annotations.as_ref())
    }

    /// `service.slot`, or `service.nodeid` for a global service: what tables show.
    pub fn slot_name(&self) -> String {
        let service = self.service_name();
        match self.slot {
            0 => format!("{service}.{}", self.node_id),
            slot => format!("{service}.{slot}"),
        }
    }

    /// `service.slot.taskid`: its container's name, and its name in DNS.
    pub fn full_name(&self) -> String {
        format!("{}.{}", self.slot_name(), self.id)
    }
}

impl TaskStatus {
    /// Shortens the messages in it. Their text may come from an image, a container or a registry, and every manager stores
    /// them for every task.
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
