//! Task JSON.

use swarm_api::{self as api, TaskState};

use crate::attachment::{NetworkAttachment, Networks};
use crate::header::{Header, Version};
use crate::spec::endpoint::PortConfig;
use crate::spec::task::{GenericResources, TaskSpec};
use crate::time::rfc3339_or_zero;
use crate::wire::name::{Name, Named, names};
use crate::wire::value::Unsupported;
use crate::wire::{Mirror, StringMap, objects};

names! {
    TaskState as state {
        New => "new", Pending => "pending", Assigned => "assigned", Accepted => "accepted",
        Preparing => "preparing", Ready => "ready", Starting => "starting", Running => "running",
        Complete => "complete", Shutdown => "shutdown", Failed => "failed", Rejected => "rejected",
        Remove => "remove", Orphaned => "orphaned",
    }
}

objects! {
    /// A task, as returned by `inspect` and the task list.
    pub struct Task {
        #[serde(flatten)]
        header: Header,
        labels: StringMap,
        spec: Option<TaskSpec>,
        service_id: String as "ServiceID" [omitempty],
        slot: u64 [omitempty],
        node_id: String as "NodeID" [omitempty],
        status: TaskStatus,
        desired_state: Name<TaskState>,
        networks_attachments: Vec<NetworkAttachment> [omitempty],
        generic_resources: GenericResources [omitempty],
        job_iteration: Option<Version> [omitempty],
        volumes: Unsupported,
    }

    /// The observed state of a task.
    pub struct TaskStatus {
        timestamp: String,
        state: Name<TaskState>,
        message: String [omitempty],
        err: String [omitempty],
        container_status: Option<ContainerStatus> [omitempty],
        port_status: PortStatus,
    }

    /// The container of a task.
    pub struct ContainerStatus {
        container_id: String as "ContainerID",
        pid: i64 as "PID",
        exit_code: i32,
        userns_fallback: String [omitempty],
    }

    /// The ports that a task publishes in host mode.
    pub struct PortStatus {
        ports: Vec<PortConfig> [omitempty],
    }
}

/// Converts a task. `networks` supplies the networks that it is attached to.
pub fn task(task: &api::Task, networks: &Networks) -> Task {
    let is_job = task.job_iteration > 0;
    let spec = task.spec.as_deref().map(|spec| {
        let mut spec = TaskSpec::from_api(spec);
        spec.copy_swap_to_resources();
        spec
    });

    Task {
        header: Header::new(&task.id, task.meta.as_ref()),
        labels: StringMap::new(),
        spec,
        service_id: task.service_id.clone(),
        // Docker numbers the slots of a replicated job from 0, and its CLI waits for exactly those.
        slot: if is_job { task.slot.saturating_sub(1) } else { task.slot },
        node_id: task.node_id.clone(),
        status: status(task),
        desired_state: Name(task.desired_state()),
        networks_attachments: task.networks.iter().filter_map(|a| networks.attachment(a)).collect(),
        generic_resources: Mirror::from_api(&task.assigned_generic_resources),
        job_iteration: is_job.then_some(Version { index: task.job_iteration }),
        volumes: Unsupported,
    }
}

fn status(task: &api::Task) -> TaskStatus {
    let mut status = task.status.clone().unwrap_or_default();
    separate_step_from_error(&mut status);

    if status.state() == TaskState::Rejected {
        status.container.get_or_insert_default();

        if status.image_unavailable
            && let Some(container) = task.container()
        {
            status.err = format!("No such image: {}: {}", container.image, status.err);
        }

        // Docker looks for the command only when it starts the container.
        if status.command_not_executable {
            status.set_state(TaskState::Failed);
            status.message = "starting".to_owned();
            status.err = format!("starting container failed: {}", status.err);
        }
    }

    if let Some(time) = next_attempt(task) {
        let separator = if status.err.is_empty() { "" } else { "; " };
        status.err = format!("{}{separator}retry at {time}", status.err);
    }

    TaskStatus {
        timestamp: rfc3339_or_zero(status.timestamp.as_ref()),
        state: Name(status.state()),
        message: status.message,
        err: status.err,
        container_status: status.container.map(|container| ContainerStatus {
            container_id: container.container_id,
            pid: container.pid,
            exit_code: container.exit_code,
            userns_fallback: container.userns_fallback,
        }),
        port_status: PortStatus { ports: Mirror::from_api(&status.host_ports) },
    }
}

/// Returns when the slot of a task is tried again after a failure. The text fits into the 30
/// characters that `docker service ps` shows of an error.
fn next_attempt(task: &api::Task) -> Option<jiff::Timestamp> {
    let start = task.start_after.as_ref()?.seconds;
    let reported = task.status.as_ref()?.timestamp.as_ref().map_or(0, |time| time.seconds);

    let waits_after_failure = task.is_delayed() && task.consecutive_failures > 0;
    // A task that fails while it is prepared is replaced only after its delay.
    let has_failed_early = task.should_run() && task.has_failed() && reported < start;
    if !waits_after_failure && !has_failed_early {
        return None;
    }
    jiff::Timestamp::from_second(start).ok()
}

/// As in Docker, makes the message name the task's last step, and the error say why the task got no
/// further. `docker service ps` and the progress bars show only the error.
fn separate_step_from_error(status: &mut api::TaskStatus) {
    let step = match status.state() {
        TaskState::Pending => "pending task scheduling",
        TaskState::Rejected => "preparing",
        TaskState::Failed => "started",
        _ => return,
    };

    let reason = std::mem::replace(&mut status.message, step.to_owned());
    if status.err.is_empty() {
        status.err = reason;
    }
}

/// Parses a task state from its lowercase name.
pub fn parse_state(name: &str) -> Option<TaskState> {
    TaskState::ALL.iter().copied().find(|state| state.name() == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_names_round_trip() {
        for expected in TaskState::ALL {
            assert_eq!(parse_state(state(*expected)), Some(*expected));
        }
    }

    fn convert(stored: api::Task) -> Task {
        task(&stored, &Networks::new(&[]))
    }

    #[test]
    fn only_job_slots_start_at_zero() {
        for (job_iteration, slot, expected) in [(0, 1, 1), (1, 1, 0), (2, 3, 2), (1, 0, 0)] {
            let json = convert(api::Task { job_iteration, slot, ..Default::default() });
            assert_eq!(json.slot, expected);
        }
    }

    #[test]
    fn only_a_task_that_waits_after_a_failure_shows_the_next_attempt() {
        for (state, err, consecutive_failures, expected) in [
            (TaskState::Ready, "", 2, "retry at 1970-01-01T00:01:00Z"),
            (TaskState::Rejected, "no path", 2, "no path; retry at 1970-01-01T00:01:00Z"),
            (TaskState::Ready, "", 0, ""),
        ] {
            let status =
                api::TaskStatus { state: state.into(), err: err.into(), ..Default::default() };
            let json = convert(api::Task {
                status: Some(status),
                desired_state: TaskState::Ready.into(),
                start_after: Some(prost_types::Timestamp { seconds: 60, nanos: 5 }),
                consecutive_failures,
                ..Default::default()
            });
            assert_eq!(json.status.err, expected);
        }
    }

    #[test]
    fn task_without_its_executable_has_failed() {
        let status = api::TaskStatus {
            state: TaskState::Rejected.into(),
            err: "not found".into(),
            command_not_executable: true,
            ..Default::default()
        };

        let json = convert(api::Task { status: Some(status), ..Default::default() }).status;
        assert_eq!(json.state, Name(TaskState::Failed));
        assert_eq!(json.err, "starting container failed: not found");
    }

    #[test]
    fn message_names_the_step_and_error_names_the_reason() {
        for (state, message, err, expected) in [
            (TaskState::Pending, "no node", "", ["pending task scheduling", "no node"]),
            (TaskState::Rejected, "no path", "no path", ["preparing", "no path"]),
            (TaskState::Failed, "exit 3", "exit 3", ["started", "exit 3"]),
            (TaskState::Complete, "finished", "", ["finished", ""]),
        ] {
            let mut stored =
                api::TaskStatus { message: message.into(), err: err.into(), ..Default::default() };
            stored.set_state(state);

            let json = convert(api::Task { status: Some(stored), ..Default::default() }).status;
            assert_eq!([json.message, json.err], expected);
            assert_eq!(json.container_status.is_some(), state == TaskState::Rejected);
        }
    }
}
