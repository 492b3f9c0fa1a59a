//! Accessors for tasks.

use crate::generated::{ContainerSpec, Task, TaskState, TaskStatus};
use crate::object::annotation_name;
use crate::text::sanitize;

/// Maximum length in bytes of the reason for a user namespace fallback.
const MAX_USERNS_FALLBACK_LEN: usize = 256;

impl Task {
    /// Returns the observed state, as reported by the agent or set by the manager before
    /// assignment.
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

    /// Returns whether this is a job task that completed successfully. Such a task is never
    /// replaced.
    pub fn is_completed_job_task(&self) -> bool {
        self.state() == TaskState::Complete && self.desired_state() == TaskState::Complete
    }

    /// Returns whether the task terminated abnormally.
    pub fn has_failed(&self) -> bool {
        matches!(self.state(), TaskState::Failed | TaskState::Rejected | TaskState::Orphaned)
    }

    /// Returns whether the task is waiting for its restart delay.
    pub fn is_delayed(&self) -> bool {
        self.desired_state() == TaskState::Ready
            && self.start_after.is_some()
            && !self.is_terminal()
    }

    /// Returns the reported reason why the task is not running. Empty if the task is running or
    /// exited normally.
    pub fn status_reason(&self) -> &str {
        match &self.status {
            Some(status) if !status.err.is_empty() => &status.err,
            Some(status) if self.has_failed() || self.state() == TaskState::Pending => {
                &status.message
            }
            // In other states, the message only repeats the state.
            _ => "",
        }
    }

    /// Like [`Self::status_reason`], but also explains an eviction, or why the task has not started
    /// yet. The text does not depend on the current time.
    pub fn pending_reason(&self) -> String {
        if !self.eviction_reason.is_empty() && !self.should_run() {
            return self.eviction_reason.clone();
        }

        let reason = self.status_reason();
        if !reason.is_empty() || self.state() >= TaskState::Running {
            return reason.to_owned();
        }

        if self.desired_state() == TaskState::Ready {
            return match self.consecutive_failures {
                1 if self.is_delayed() => "failed once".to_owned(),
                count @ 2.. if self.is_delayed() => format!("failed {count} times in a row"),
                _ => "waiting for the previous task to stop".to_owned(),
            };
        }

        let message = self.status.as_ref().map_or("", |status| status.message.as_str());
        let is_starting = matches!(self.state(), TaskState::Preparing | TaskState::Starting);
        let repeats_state = message.eq_ignore_ascii_case(self.state().as_str_name());
        if is_starting && !repeats_state { message.to_owned() } else { String::new() }
    }

    /// Formats the state and error of a failed task, such as `failed: non-zero exit (1)`.
    pub fn failure_reason(&self) -> String {
        let state = self.state().as_str_name().to_lowercase();
        match self.status_reason() {
            "" => state,
            reason => format!("{state}: {reason}"),
        }
    }

    /// Formats the name and failure reason of a failed task.
    pub fn describe_failure(&self) -> String {
        format!("{}: {}", self.slot_name(), self.failure_reason())
    }

    /// Returns the container spec.
    pub fn container(&self) -> Option<&ContainerSpec> {
        self.spec.as_ref()?.container.as_ref()
    }

    /// Returns the service name at the time the task was created.
    pub fn service_name(&self) -> &str {
        annotation_name(self.service_annotations.as_ref())
    }

    /// Returns the reason that the task's container fell back to the host user namespace, if it
    /// did.
    pub fn userns_fallback(&self) -> Option<&str> {
        let container = self.status.as_ref()?.container.as_ref()?;
        Some(container.userns_fallback.as_str()).filter(|reason| !reason.is_empty())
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
    /// Truncates the message and error. Their text can originate from an image, container or
    /// registry, and every manager stores it for every task.
    pub fn truncate_messages(&mut self) {
        sanitize::truncate_middle(&mut self.message, sanitize::MAX_MESSAGE_LEN);
        sanitize::truncate_middle(&mut self.err, sanitize::MAX_MESSAGE_LEN);
        if let Some(observations) = &mut self.observations {
            observations.truncate();
        }
        if let Some(container) = &mut self.container {
            sanitize::truncate_middle(&mut container.userns_fallback, MAX_USERNS_FALLBACK_LEN);
        }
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
