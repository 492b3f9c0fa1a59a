//! Task JSON.

use serde_json::{Value, json};
use swarm_api::{Task, TaskState, TaskStatus};

use crate::attachment::Networks;
use crate::time::rfc3339_or_zero;
use crate::{ObjectBuilder, object_header, spec, to_json_array};

/// Converts a task to the format used by `inspect` and the task list.
pub fn task(task: &Task, networks: &Networks) -> Value {
    let attachments = task.networks.iter().filter_map(|a| networks.attachment(a));
    let spec = task.spec.as_deref().map(|spec| {
        let mut spec = spec.clone();
        spec.omit_defaults(task.job_iteration > 0);
        spec::task(&spec)
    });
    let job_iteration = (task.job_iteration > 0).then(|| json!({"Index": task.job_iteration}));
    object_header(&task.id, task.meta.as_ref())
        .set("Labels", json!({}))
        .set("Spec", spec.unwrap_or_default())
        .set_non_empty("ServiceID", task.service_id.as_str())
        .set_non_empty("Slot", task.slot)
        .set_non_empty("NodeID", task.node_id.as_str())
        .set("Status", status(task.status.as_ref()))
        .set("DesiredState", state(task.desired_state()))
        .set_non_empty("NetworksAttachments", attachments.collect::<Vec<_>>())
        .set_non_empty(
            "GenericResources",
            spec::generic_resources(&task.assigned_generic_resources),
        )
        .set_some("JobIteration", job_iteration)
        .set("Volumes", Value::Null)
        .build()
}

fn status(status: Option<&TaskStatus>) -> Value {
    let status = status.cloned().unwrap_or_default();
    let container = status.container.as_ref().map(|container| {
        json!({
            "ContainerID": container.container_id,
            "PID": container.pid,
            "ExitCode": container.exit_code,
        })
    });
    let ports = ObjectBuilder::default()
        .set_non_empty("Ports", to_json_array(&status.host_ports, spec::port));
    ObjectBuilder::default()
        .set("Timestamp", rfc3339_or_zero(status.timestamp.as_ref()))
        .set("State", state(status.state()))
        .set_non_empty("Message", status.message.as_str())
        .set_non_empty("Err", status.err.as_str())
        .set_some("ContainerStatus", container)
        .set("PortStatus", ports.build())
        .build()
}

/// Returns the lowercase name of a task state.
pub fn state(state: TaskState) -> &'static str {
    match state {
        TaskState::New => "new",
        TaskState::Pending => "pending",
        TaskState::Assigned => "assigned",
        TaskState::Accepted => "accepted",
        TaskState::Preparing => "preparing",
        TaskState::Ready => "ready",
        TaskState::Starting => "starting",
        TaskState::Running => "running",
        TaskState::Complete => "complete",
        TaskState::Shutdown => "shutdown",
        TaskState::Failed => "failed",
        TaskState::Rejected => "rejected",
        TaskState::Remove => "remove",
        TaskState::Orphaned => "orphaned",
    }
}

/// Parses a task state from its lowercase name.
pub fn parse_state(name: &str) -> Option<TaskState> {
    ALL_STATES.into_iter().find(|s| state(*s) == name)
}

const ALL_STATES: [TaskState; 14] = [
    TaskState::New,
    TaskState::Pending,
    TaskState::Assigned,
    TaskState::Accepted,
    TaskState::Preparing,
    TaskState::Ready,
    TaskState::Starting,
    TaskState::Running,
    TaskState::Complete,
    TaskState::Shutdown,
    TaskState::Failed,
    TaskState::Rejected,
    TaskState::Remove,
    TaskState::Orphaned,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_names_round_trip() {
        for expected in ALL_STATES {
            assert_eq!(parse_state(state(expected)), Some(expected));
        }
    }
}
