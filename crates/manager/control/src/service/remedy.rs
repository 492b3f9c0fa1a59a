//! Selects the remedy for a failed task from what is known about it.

use std::collections::BTreeSet;

use swarm_api::object::Stored;
use swarm_api::stack::{stack_of, strip_prefix};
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

    let has_exited_early = task.running_since.is_none();
    if let Some(sockets) = &observations.listening
        && let Some(port) = task.required_ports.iter().find(|port| !sockets.accepts(**port))
        && has_exited_early
        && !sockets.addresses.is_empty()
    {
        return format!("make the application listen on 0.0.0.0:{port}");
    }
    if task.state() == TaskState::Complete {
        return "keep the process in the foreground; if it is meant to exit, set the restart \
                condition to on-failure or run it as a job"
            .to_owned();
    }

    let mut remedy = format!("correct the error in 'swarmctl service logs {name}'");
    if has_exited_early && !task.required_ports.is_empty() {
        remedy += "; if the application only starts slowly, raise --update-ready-timeout or \
                   update_config.x-ready-timeout";
    }
    if let Some((host, other)) = unreachable_peer(view, service) {
        remedy += &format!(
            "; the service refers to {host}, which it cannot resolve because it shares no network \
             with {}: attach both to one network",
            other.name()
        );
    }
    remedy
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

/// Returns a name in the variables or arguments of `service` that belongs to a service on other
/// networks, and that service. Healthy services often have such names, for example from a shared
/// env file, so this only explains a failure.
fn unreachable_peer<'v>(view: &'v View, service: &Service) -> Option<(&'v str, &'v Service)> {
    let container = service.spec.as_ref()?.container()?;
    let values = container.env.iter().filter_map(|entry| Some(entry.split_once('=')?.1));
    let arguments = container.command.iter().chain(&container.args).map(String::as_str);
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '-';
    let words: BTreeSet<&str> =
        values.chain(arguments).flat_map(|text| text.split(is_separator)).collect();

    let stack = stack_of(service);
    for other in view.all::<Service>().filter(|other| other.id != service.id && !other.is_job()) {
        let alias = strip_prefix(other.name(), stack).filter(|_| stack_of(other) == stack);
        let mut names = [Some(other.name()), alias].into_iter().flatten();
        if let Some(name) = names.find(|name| words.contains(name))
            && !shares_network(service, other)
        {
            return Some((name, other));
        }
    }
    None
}

fn shares_network(service: &Service, other: &Service) -> bool {
    let is_shared = |target: &str| other.networks().iter().any(|network| network.target == target);
    service.networks().iter().any(|network| is_shared(&network.target))
}
