//! Converts object changes to messages for the Events pane. Performs no I/O.

use std::time::SystemTime;

use swarm_api::object::Stored;
use swarm_api::{ChangeAction, Node, Service, Task, TaskState};
use swarm_client::cache::Cache;
use swarm_docker_types::{node, service, task};
use swarm_rpc::WatchEvent;

use super::table::Highlight;

/// An entry in the Events pane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub time: SystemTime,
    pub highlight: Highlight,
    pub text: String,
}

/// Highlight and text of an event, or `None` if the change is not reported.
pub type EventMessage = Option<(Highlight, String)>;

/// Describes a change that has not been applied to `cache` yet.
pub fn describe(cache: &Cache, change: &WatchEvent) -> EventMessage {
    let object = change.object.as_ref()?;
    let removed = change.action() == ChangeAction::Removed;

    if let Some(task) = Task::from_object(object) {
        if removed {
            return None;
        }
        let host = cache.nodes.get(&task.node_id).map_or("", Node::hostname);
        return task_event(cache.tasks.get(&task.id), task, host);
    }
    if let Some(service) = Service::from_object(object) {
        return service_event(cache.services.get(&service.id), service, removed);
    }
    let node = Node::from_object(object)?;
    node_event(cache.nodes.get(&node.id), node, removed)
}

/// Returns the highlight for the state of a task.
pub fn task_highlight(task: &Task) -> Highlight {
    match task.state() {
        TaskState::Running if task.should_run() => Highlight::Success,
        TaskState::Complete | TaskState::Shutdown | TaskState::Remove => Highlight::Muted,
        TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => Highlight::Error,
        _ => Highlight::Warning,
    }
}

/// Returns an event if a task started running or terminated. `host` is the hostname of its node.
fn task_event(previous: Option<&Task>, current: &Task, host: &str) -> EventMessage {
    let state_changed = previous.is_none_or(|previous| previous.state() != current.state());
    if !state_changed || current.state() < TaskState::Running {
        return None;
    }

    let location = if host.is_empty() { String::new() } else { format!(" on {host}") };
    let suffix = match current.status_reason() {
        "" => String::new(),
        message => format!(": {message}"),
    };
    let state = task::state(current.state());
    Some((task_highlight(current), format!("{}: {state}{location}{suffix}", current.slot_name())))
}

/// Returns an event if a node joined, was removed, or changed state or availability.
fn node_event(previous: Option<&Node>, current: &Node, removed: bool) -> EventMessage {
    let name = current.hostname();
    if removed {
        return Some((Highlight::Plain, format!("node {name}: removed")));
    }
    let Some(previous) = previous else {
        return Some((Highlight::Plain, format!("node {name}: joined")));
    };

    if previous.state() != current.state() {
        let highlight = if current.is_ready() { Highlight::Success } else { Highlight::Error };
        return Some((highlight, format!("node {name}: {}", node::state(current.state()))));
    }

    if previous.availability() != current.availability() {
        let availability = node::availability(current.availability());
        return Some((Highlight::Plain, format!("node {name}: {availability}")));
    }
    None
}

/// Returns an event if a service was created, removed or scaled, or its update state changed.
fn service_event(previous: Option<&Service>, current: &Service, removed: bool) -> EventMessage {
    let name = current.spec_name();
    if removed {
        return Some((Highlight::Plain, format!("service {name}: removed")));
    }
    let Some(previous) = previous else {
        return Some((Highlight::Plain, format!("service {name}: created")));
    };

    if let (Some(old), Some(new)) = (previous.replicas(), current.replicas())
        && old != new
    {
        return Some((Highlight::Plain, format!("service {name}: scaled from {old} to {new}")));
    }

    if previous.update_state() == current.update_state() {
        return None;
    }

    let highlight = if current.is_update_paused() { Highlight::Error } else { Highlight::Plain };
    let state = service::update_state(current.update_state());
    let message = current.update_status.as_ref().map_or("", |status| &status.message);
    Some((highlight, format!("service {name}: update {state}: {message}")))
}

#[cfg(test)]
mod tests {
    use swarm_api::{Annotations, TaskStatus};

    use super::*;

    #[test]
    fn reports_task_start_and_termination() {
        let task = |state: TaskState, message: &str| {
            let message = message.to_owned();
            let status = TaskStatus { state: state.into(), message, ..TaskStatus::default() };
            let annotations = Annotations { name: "web".into(), ..Annotations::default() };
            let service_annotations = Some(annotations);
            Task { slot: 2, status: Some(status), service_annotations, ..Task::default() }
        };
        let (starting, running) = (task(TaskState::Starting, ""), task(TaskState::Running, ""));
        let failed = task(TaskState::Failed, "non-zero exit (1)");
        assert_eq!(task_event(None, &starting, "w1"), None);
        let event = task_event(Some(&starting), &running, "w1").unwrap();
        assert_eq!(event, (Highlight::Success, "web.2: running on w1".into()));
        let event = task_event(Some(&running), &failed, "w1").unwrap();
        assert_eq!(event, (Highlight::Error, "web.2: failed on w1: non-zero exit (1)".into()));
        assert_eq!(task_event(Some(&failed), &failed, "w1"), None);
    }
}
