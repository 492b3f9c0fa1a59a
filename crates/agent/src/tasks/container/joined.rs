//! Tasks that join the network, PID or IPC namespace of a task of another service. A process cannot
//! be moved to another namespace, so such a task fails when the joined task exits, and its
//! replacement joins the next one.

use std::time::Duration;

use futures::future::select_all;
use swarm_api::service::one_off;
use swarm_api::{HostAccess, Task, TaskSpec};
use swarm_engine::spec::{ContainerSpec, NetworkMode, SharedMemory, Sharing};
use swarm_engine::{ContainerState, Owner, Phase};
use swarm_spec::permission;

use super::{ContainerController, fatal};
use crate::tasks::controller::StepError;

/// Label with the IDs of the joined containers, separated by commas. It lets a restarted daemon
/// resume watching them.
const JOINED_LABEL: &str = "com.docker.swarm.joined-containers";
/// Interval between checks for a running container of the joined service.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A running task of a joined service.
struct JoinedTask {
    task: Task,
    container: ContainerState,
    pid: i32,
}

impl ContainerController {
    /// Returns the task's host access settings if they name a service to join.
    fn joining_access(&self) -> Option<&HostAccess> {
        let access = self.task.container()?.host_access.as_ref();
        access.filter(|access| !access.joined_services().is_empty())
    }

    /// Returns whether the task uses the network namespace of another service, and therefore has no
    /// sandbox.
    pub(super) fn joins_network(&self) -> bool {
        self.joining_access().is_some_and(|access| !access.network_service.is_empty())
    }

    /// Waits for the joined services to run on this node, and sets their namespaces in `spec`.
    pub(super) async fn join_services(&self, spec: &mut ContainerSpec) -> Result<(), StepError> {
        let Some(access) = self.joining_access() else { return Ok(()) };

        let mut ids = Vec::new();
        for service in access.joined_services() {
            let JoinedTask { task, container: other, pid } =
                self.wait_for_running_task(service).await?;

            if service == access.network_service {
                join_network(spec, &other, pid);
            }
            if service == access.pid_service {
                other.plan().check_joinable().map_err(fatal)?;
                if let Some(exposed) = exposed_access(&self.task, &task, has_user_namespace(pid)) {
                    return Err(fatal(format!(
                        "cannot join the PID namespace of {service}, which would expose {exposed} \
                         to it: run {service} with '--userns private' (userns_mode: private)"
                    )));
                }
                spec.pid = Sharing::Other(format!("/proc/{pid}/ns/pid").into());
            }
            // Debugging tools must not be host root next to a remapped task. They enter the user
            // namespace that owns the joined network namespace.
            if self.debugged_task().is_some() && service == access.network_service {
                spec.users.clone_from(&other.spec().users);
                spec.userns_fallback.clone_from(&other.spec().userns_fallback);
            }
            if service == access.ipc_service {
                spec.shm = SharedMemory::Container(other.id.clone());
            }
            ids.push(other.id);
        }

        spec.labels.insert(JOINED_LABEL.into(), ids.join(","));
        self.report_progress(String::new());
        Ok(())
    }

    /// Returns the ID of the only task that a debugging session may join.
    fn debugged_task(&self) -> Option<&String> {
        self.task.container()?.labels.get(one_off::DEBUGGED_TASK_LABEL)
    }

    /// Waits for a task of `service` to run. Fails if this node no longer has a task of it.
    async fn wait_for_running_task(&self, service: &str) -> Result<JoinedTask, StepError> {
        self.report_progress(format!("waiting for a task of {service} to start"));
        loop {
            let assignments = self.node.assignments.borrow().clone().unwrap_or_default();
            let mut tasks: Vec<&Task> = assignments
                .tasks
                .values()
                .map(|task| &**task)
                .filter(|task| is_live_task_of(task, service))
                .filter(|task| self.debugged_task().is_none_or(|id| *id == task.id))
                .collect();
            if tasks.is_empty() {
                return Err(fatal(format!("service {service} no longer has a task on this node")));
            }

            // If several replicas run on this node, prefer the one in the same slot (`false` sorts
            // first).
            tasks.sort_by_key(|task| task.slot != self.task.slot);
            if let Some(running) = tasks.into_iter().find_map(|task| self.as_running(task)) {
                return Ok(running);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns `task` with its container and PID, or `None` if the container is not running.
    fn as_running(&self, task: &Task) -> Option<JoinedTask> {
        let container = self.node.engine.inspect(&task.full_name()).ok()?;
        if container.owner() != Owner::Task || container.phase != Phase::Running {
            return None;
        }

        let pid = container.pid?;
        Some(JoinedTask { task: task.clone(), container, pid })
    }

    /// Resolves to the task's error when a container that `container` has joined exits. Never
    /// resolves for other tasks.
    pub(super) async fn joined_container_exit(&self, container: &ContainerState) -> String {
        let ids = match container.labels().get(JOINED_LABEL) {
            Some(ids) if self.joining_access().is_some() => ids,
            _ => return std::future::pending().await,
        };

        // An error means that the container has already been removed.
        let _ = select_all(ids.split(',').map(|id| Box::pin(self.node.engine.wait(id)))).await;
        "the task whose namespaces this task shares has exited".to_owned()
    }
}

fn is_live_task_of(task: &Task, service: &str) -> bool {
    let name = task.service_annotations.as_ref().map_or("", |annotations| &annotations.name);
    name == service && task.should_run() && !task.is_terminal()
}

/// As in Docker, a container that joins a network namespace also gets the hostname, hosts file and
/// DNS configuration.
fn join_network(spec: &mut ContainerSpec, other: &ContainerState, pid: i32) {
    spec.network = match &other.plan().network {
        NetworkMode::None => NetworkMode::Namespace(format!("/proc/{pid}/ns/net").into()),
        network => network.clone(),
    };
    if spec.uts == Sharing::Private {
        spec.hostname = Some(other.plan().hostname.clone());
    }
    spec.address = other.spec().address;
    spec.hosts.clone_from(&other.spec().hosts);
    spec.resolv_conf.clone_from(&other.spec().resolv_conf);
}

/// Returns whether the process runs in another user namespace than the daemon. Returns false if
/// that cannot be determined.
fn has_user_namespace(pid: i32) -> bool {
    let Ok(other) = std::fs::read_link(format!("/proc/{pid}/ns/user")) else { return false };
    let Ok(own) = std::fs::read_link("/proc/self/ns/user") else { return false };
    other != own
}

/// Returns the host access that `joined` would gain if `joining` entered its PID namespace.
///
/// Root in the host's user namespace can open `/proc/PID/root` of the joining processes. Operators
/// may run commands in a task that itself has no host access, so they would gain it too.
fn exposed_access(joining: &Task, joined: &Task, has_user_namespace: bool) -> Option<String> {
    // Nothing is exposed to a task that a user namespace confines, or that has host access anyway.
    let has_host_access = joined.spec.as_deref().and_then(permission::first_host_access).is_some();
    if has_user_namespace || has_host_access {
        return None;
    }

    // `joining` may also share the network and IPC namespaces of `joined`. That counts as host
    // access, but exposes nothing new to `joined`, so ignore it and see what access remains.
    let mut spec = TaskSpec::clone(joining.spec.as_deref()?);
    let access = spec.container.as_mut()?.host_access.as_mut()?;
    if access.network_service == access.pid_service {
        access.network_service.clear();
    }
    if access.ipc_service == access.pid_service {
        access.ipc_service.clear();
    }
    access.pid_service.clear();
    permission::first_host_access(&spec)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(access: HostAccess) -> Task {
        let container =
            swarm_api::ContainerSpec { host_access: Some(access), ..Default::default() };
        let spec = TaskSpec { container: Some(container), ..TaskSpec::default() };
        Task { spec: Some(spec.into()), ..Task::default() }
    }

    #[test]
    fn host_access_is_not_exposed_to_an_ordinary_task_in_the_host_user_namespace() {
        let joins = HostAccess {
            pid_service: "app".into(),
            network_service: "app".into(),
            ..HostAccess::default()
        };
        let ordinary = task(HostAccess::default());
        let privileged = task(HostAccess { privileged: true, ..joins.clone() });
        assert!(exposed_access(&privileged, &ordinary, false).is_some());
        assert_eq!(exposed_access(&privileged, &ordinary, true), None);
        assert_eq!(exposed_access(&privileged, &privileged, false), None);
        assert_eq!(exposed_access(&task(joins), &ordinary, false), None);
    }
}
