//! Selects the remedy for a failed task from what is known about it.

use swarm_api::object::Stored;
use swarm_api::readiness::ContainerPort;
use swarm_api::stack::stack_of;
use swarm_api::time::{UnixTime, to_std};
use swarm_api::{Service, Task, TaskState, size};
use swarm_raft_store::View;

/// Returns an instruction that addresses the failure of `task`, a task of `service`.
pub fn for_task(view: &View, service: &Service, task: &Task) -> String {
    let name = service.name();
    let observations = task.observations().cloned().unwrap_or_default();

    if task.state() == TaskState::Rejected {
        return "the container could not be created: correct what the error names".to_owned();
    }
    if observations.oom_kills > 0 {
        return for_memory(task);
    }
    if let Some(path) = observations.full_mounts.first() {
        return format!("the mount {path} was full: free space in it, or enlarge it");
    }

    if let Some((host, other)) = unreachable_peer(view, service, task) {
        let other = other.name();
        return format!(
            "it has looked up {host}, but shares no network with {other}: attach both to one network"
        );
    }

    if let Some(port) = missed_port(task) {
        return format!(
            "make the application listen on 0.0.0.0:{port}; if it only starts slowly, raise \
             --update-ready-timeout or update_config.x-ready-timeout"
        );
    }
    if task.state() == TaskState::Complete {
        return "keep the process in the foreground; if it is meant to exit, set the restart \
                condition to on-failure or run it as a job"
            .to_owned();
    }
    if let Some(signal) = crash_signal(task) {
        return format!(
            "the exit code means that the process has crashed with {signal}: check the program and \
             its native libraries, or return to the previous image"
        );
    }
    format!("correct what the error or 'swarmctl service logs {name}' names")
}

/// Describes the signal with which the task's process has crashed, usually without any output. The
/// exit code is then 128 plus the number of the signal.
fn crash_signal(task: &Task) -> Option<&'static str> {
    match task.status.as_ref()?.container.as_ref()?.exit_code {
        132 => Some("SIGILL (an instruction that the node's CPU lacks)"),
        134 => Some("SIGABRT (it has aborted itself)"),
        135 => Some("SIGBUS (an invalid mapping, as when /dev/shm is full)"),
        136 => Some("SIGFPE (an arithmetic error)"),
        139 => Some("SIGSEGV (a segmentation fault)"),
        159 => Some("SIGSYS (a system call that its seccomp profile forbids)"),
        _ => None,
    }
}

/// Returns the required port for which the task has waited in vain until its deadline.
fn missed_port(task: &Task) -> Option<ContainerPort> {
    let created_at = UnixTime::from(task.meta?.created_at?);
    let ended_at = UnixTime::from(task.status.as_ref()?.timestamp?);
    let deadline = created_at + to_std(task.ready_timeout.as_ref()?);
    if task.running_since.is_some() || ended_at < deadline {
        return None;
    }

    let open = task.listening().map(|sockets| sockets.open_ports()).unwrap_or_default();
    task.ready_ports().into_iter().find(|port| !open.contains(port))
}

/// Returns the remedy for a task whose processes were killed for lack of memory.
pub fn for_memory(task: &Task) -> String {
    let resources = task.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    let limit = resources.and_then(|resources| resources.limits.as_ref());
    match limit.map_or(0, |limit| limit.memory_bytes.unsigned_abs()) {
        0 => "the node has run out of memory: set memory limits and reservations".to_owned(),
        bytes => {
            let limit = size::format_binary(bytes);
            format!("raise the memory limit of {limit}, or make the application use less")
        }
    }
}

/// Returns a name that `task` has looked up in vain and that belongs to a service on other networks,
/// and that service.
pub fn unreachable_peer<'a>(
    view: &'a View,
    service: &Service,
    task: &'a Task,
) -> Option<(&'a str, &'a Service)> {
    let stack = stack_of(service);
    for host in &task.observations()?.unknown_names {
        let in_stack = view.by_name::<Service>(&format!("{stack}_{host}"));
        let Some(other) = in_stack.or_else(|| view.by_name::<Service>(host)) else { continue };

        // On a shared network, the name is unknown only until the service has a task.
        let mut networks = other.networks().iter();
        let is_reachable = networks.any(|network| {
            task.networks.iter().any(|attachment| attachment.network_id == network.target)
        });
        if !is_reachable && other.id != service.id {
            return Some((host, other));
        }
    }
    None
}
