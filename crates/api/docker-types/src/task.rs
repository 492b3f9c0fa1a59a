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
        let mut spec = spec.clone();
        spec.omit_defaults(is_job);
        let mut spec = TaskSpec::from_api(&spec);
        spec.copy_swap_to_resources();
        spec
    });

    Task {
        header: Header::new(&task.id, task.meta.as_ref()),
        labels: StringMap::new(),
        spec,
        service_id: task.service_id.clone(),
        slot: task.slot,
        node_id: task.node_id.clone(),
        status: status(task.status.clone().unwrap_or_default()),
        desired_state: Name(task.desired_state()),
        networks_attachments: task.networks.iter().filter_map(|a| networks.attachment(a)).collect(),
        generic_resources: Mirror::from_api(&task.assigned_generic_resources),
        job_iteration: is_job.then_some(Version { index: task.job_iteration }),
        volumes: Unsupported,
    }
}

fn status(status: api::TaskStatus) -> TaskStatus {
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
}
