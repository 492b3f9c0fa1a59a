//! Selects the remedy for a failed task from what is known about it.

use swarm_api::object::Stored;
use swarm_api::service::readiness::{self, ContainerPort};
use swarm_api::text::size;
use swarm_api::{Node, ReadinessCheck, Service, Task, TaskState};
use swarm_raft_store::View;

use super::lookups::{self, Reason};

/// The permission bits that let a user other than the owner read a file.
const READABLE_BY_OTHERS: u32 = 0o044;
/// Precedes the remedy for a closed port if the task has opened none at all.
pub(super) const UNLESS_WAITING: &str =
    "check its log: it may be waiting for another service, such as its database. Otherwise";

/// Ends the remedy for a task that has not answered in time.
pub(super) const IF_SLOW: &str = "if the application is only slow to start, raise \
                                  --update-ready-timeout or update_config.x-ready-timeout";

/// Returns an instruction that addresses the failure of `task`, a task of `service`.
pub fn for_task(view: &View, service: &Service, task: &Task) -> String {
    let observations = task.observations().cloned().unwrap_or_default();

    if task.state() == TaskState::Rejected {
        return for_rejection(view, task);
    }
    if observations.oom_kills > 0 {
        return for_memory(task);
    }
    if let Some(path) = observations.full_mounts.first() {
        return format!("the mount {path} was full: free space in it, or enlarge it");
    }

    if let Some((cause, remedy)) = reached_limit(task) {
        return format!("the task {cause}: {remedy}");
    }
    if let Some(remedy) = unreadable_file(task) {
        return remedy;
    }

    // Any application may look up a name in vain, so one without a relation to a service is a hint.
    let mut hint = String::new();
    if let Some(lookup) = lookups::find(view, service, task) {
        if !matches!(lookup.reason, Reason::Unknown) {
            return format!("the task {}: {}", lookup.describe(), lookup.remedy());
        }
        hint = format!("; the task also {}: {}", lookup.describe(), lookup.remedy());
    }

    if task.readiness_result().late && !task.has_failed() {
        return for_late(service, task) + &hint;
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
    read_log(service) + &hint
}

/// Returns the remedy for a task that its node could not prepare.
fn for_rejection(view: &View, task: &Task) -> String {
    if task.status.as_ref().is_some_and(|status| status.image_unavailable) {
        return "check the image's name, and that the nodes can reach its registry; if the image is \
                private, run 'swarmctl login' and deploy with --with-registry-auth"
            .to_owned();
    }

    let remedy = "check the service's image, command and mounts";
    match view.node_of(task) {
        Some(node) if view.count::<Node>() > 1 => format!(
            "{remedy}; if only some nodes can run it, add a constraint such as node.hostname!={}",
            node.trusted_name()
        ),
        _ => remedy.to_owned(),
    }
}

/// Returns whether the task is known to listen on any TCP port, also on localhost.
pub(super) fn has_tcp_socket(task: &Task) -> bool {
    task.listening().is_some_and(|sockets| !sockets.addresses.is_empty())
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

/// Returns the remedy for a task that has not passed its readiness check in time.
fn for_late(service: &Service, task: &Task) -> String {
    if let Some((check, sockets)) = task.readiness.as_ref().zip(task.listening())
        && task.readiness_result().listening
        && let Some(port) = check.find_closed_port(sockets)
    {
        return format!(
            "correct the published port, or make the application listen on 0.0.0.0:{port}; if that \
             port need not be open, name those that must be in the container label {}",
            readiness::LABEL
        );
    }

    let must_listen = task.readiness.as_ref().is_some_and(|check| check.must_listen);
    if !must_listen || task.readiness_result().listening {
        return for_closed_route(task)
            .unwrap_or_else(|| format!("{}; {IF_SLOW}", read_log(service)));
    }

    let sockets = task.listening().cloned().unwrap_or_default();
    let ports = task.readiness.as_ref().map(ReadinessCheck::container_ports).unwrap_or_default();
    let has_open_port = !sockets.open_ports().is_empty();
    let is_on_localhost = ports.iter().any(|port| sockets.is_loopback_only(*port));
    if is_on_localhost || (has_tcp_socket(task) && !has_open_port) {
        return "make the application listen on 0.0.0.0 instead of localhost".to_owned();
    }

    let label = readiness::LABEL;
    if !has_open_port {
        return format!(
            "{UNLESS_WAITING}, make it listen on 0.0.0.0. If it need not listen, set the container \
             label {label}=none. If it only starts slowly, raise --update-ready-timeout or \
             update_config.x-ready-timeout"
        );
    }

    if task.container().is_some_and(|container| container.labels.contains_key(label)) {
        return format!("the application listens on another port: correct the label {label}");
    }
    "the application listens on another port: correct the route or the published port".to_owned()
}

/// Returns the remedy for a task that listens, but not on the port of one of its routes. Such a task
/// passes the check of its ports if it also has a published port.
fn for_closed_route(task: &Task) -> Option<String> {
    let sockets = task.listening().filter(|sockets| !sockets.open_ports().is_empty())?;
    let mut required = task.readiness.as_ref()?.requests.iter().filter(|request| request.required);
    let port = required.find(|request| sockets.rejects(ContainerPort::Tcp(request.port)))?.port;

    Some(format!(
        "the application listens on {}: correct the route, or make the application listen on \
         0.0.0.0:{port}",
        sockets.describe()
    ))
}

/// Returns the remedy for a service whose tasks find no node.
pub(super) fn for_placement(service: &Service) -> String {
    format!(
        "make a suitable node available, or change the service's constraints or reservations; \
         'swarmctl doctor {}' lists the nodes",
        service.name()
    )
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

/// Describes a secret or config whose owner and mode deny access to the task's user. A user that is
/// given by name or by the image is known only in the container.
fn unreadable_file(task: &Task) -> Option<String> {
    let container = task.container()?;
    let uid = container.user.split(':').next()?.parse::<u32>().ok().filter(|uid| *uid != 0)?;

    let secrets = container.secrets.iter().filter_map(|secret| secret.file.as_ref());
    let mut files =
        secrets.chain(container.configs.iter().filter_map(|config| config.file.as_ref()));
    let file = files.find(|file| {
        file.mode & READABLE_BY_OTHERS == 0 && file.uid.parse::<u32>().unwrap_or(0) != uid
    })?;
    Some(format!(
        "user {uid} has no permission to read {}, which has mode {:04o} and another owner: set its \
         uid or mode",
        file.name, file.mode
    ))
}

/// Returns the cause and the remedy if the task has reached its limit of processes or open files.
pub(super) fn reached_limit(task: &Task) -> Option<(String, &'static str)> {
    let observations = task.observations()?;
    if observations.pids_limit_reached {
        let resources = task.spec.as_ref().and_then(|spec| spec.resources.as_ref());
        let limit = match resources.and_then(|all| all.limits.as_ref()).map_or(0, |set| set.pids) {
            ..=0 => String::new(),
            pids => format!(" of {pids}"),
        };
        let cause =
            format!("has reached its pids limit{limit}, and cannot start processes or threads");
        return Some((cause, "raise the pids limit, or run fewer workers"));
    }

    let limit = Some(observations.open_files_limit).filter(|limit| *limit > 0)?;
    let cause = format!("has too many open files: a process has reached its limit of {limit}");
    Some((cause, "raise the nofile ulimit, or fix a leak of files or connections"))
}

/// Returns the remedy for a failure that only the application can explain.
pub(super) fn read_log(service: &Service) -> String {
    format!("see 'swarmctl service logs {}'", service.name())
}
