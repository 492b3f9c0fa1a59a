//! Recent events, derived from the last state change of each task, node and service, and from
//! volume operations.

use maud::{Html, html};
use prost_types::Timestamp;
use swarm_api::object::Stored;
use swarm_api::time::to_nanos;
use swarm_api::{Node, Service, Task, Volume, VolumePhase};
use swarm_client::volume::describe_result;
use swarm_docker_types::task::state;

use super::PageContent;
use super::format::time_element;
use crate::cluster::ClusterState;
use crate::cluster::task_style::TaskStyle;

/// Maximum number of events to display.
const MAX_EVENTS: usize = 200;

struct Event {
    timestamp: Timestamp,
    style: TaskStyle,
    id: String,
    text: Html,
}

/// Renders the most recent events, newest first.
pub fn render(cluster: &ClusterState) -> PageContent {
    let tasks = cluster.overview_tasks().filter_map(|task| task_event(cluster, task));
    let nodes = cluster.nodes.values().filter_map(node_event);
    let services = cluster.services.values().flat_map(service_events);
    let volumes = cluster.volumes.values().flat_map(volume_events);

    let mut events: Vec<Event> = tasks.chain(nodes).chain(services).chain(volumes).collect();
    events.sort_by(|a, b| {
        to_nanos(&b.timestamp).cmp(&to_nanos(&a.timestamp)).then_with(|| a.id.cmp(&b.id))
    });
    events.truncate(MAX_EVENTS);

    let lines: Vec<Html> = events.iter().map(line).collect();
    let mut content = PageContent::new("events");
    if lines.is_empty() {
        let text = "Changes to tasks, services, nodes and volumes appear here.";
        let empty = html! { div.empty #no-events { h2 { "No events yet" } span { (text) } } };
        return content.with("no-events", empty);
    }

    content.add_list("list", html! { div #list { @for line in &lines { (line) } } }, &lines);
    content
}

fn line(event: &Event) -> Html {
    html! {
        p #(event.id) {
            (time_element(Some(&event.timestamp)))
            i.task.(event.style.as_str()) {} span { (event.text) }
        }
    }
}

fn task_event(cluster: &ClusterState, task: &Task) -> Option<Event> {
    let timestamp = task.status.as_ref()?.timestamp?;
    let reason = task.pending_reason();
    let node = cluster.hostname(&task.node_id);

    let text = html! {
        a href={ "/task/" (task.id) } { (cluster.task_name(task)) }
        @if task.slot != 0 && !node.is_empty() { " on " (node) }
        " " (state(task.state()))
        @if !reason.is_empty() { ": " span.reason { (reason) } }
    };
    let style = TaskStyle::for_task(task, None);
    Some(Event { timestamp, style, id: format!("event-{}", task.id), text })
}

fn node_event(node: &Node) -> Option<Event> {
    let timestamp = node.status.as_ref()?.since?;
    let (status, style) = if node.is_ready() {
        ("is ready", TaskStyle::Running)
    } else {
        ("is unreachable", TaskStyle::Failed)
    };
    let text = html! { "node " a href={ "/node/" (node.id) } { (node.hostname()) } " " (status) };
    Some(Event { timestamp, style, id: format!("event-{}", node.id), text })
}

/// Returns an event for each ended operation of a volume.
fn volume_events(volume: &Volume) -> impl Iterator<Item = Event> {
    volume.history.iter().filter_map(move |operation| {
        let style = match operation.phase() {
            VolumePhase::Failed => TaskStyle::Failed,
            _ => TaskStyle::Finished,
        };
        let id = format!("event-{}-{}", volume.id, operation.id);
        let text = html! { a href="/volumes" { (describe_result(volume.name(), operation)) } };
        Some(Event { timestamp: operation.phase_changed_at?, style, id, text })
    })
}

/// Returns events for the creation and the last update of a service.
fn service_events(service: &Service) -> Vec<Event> {
    let mut events = Vec::new();

    if let Some(timestamp) = service.meta.as_ref().and_then(|meta| meta.created_at) {
        let id = format!("event-{}-created", service.id);
        let text = describe_service(service, "was created", "");
        events.push(Event { timestamp, style: TaskStyle::Finished, id, text });
    }

    if let Some(status) = &service.update_status
        && let Some(timestamp) = status.completed_at.or(status.started_at)
    {
        let (action, style) = match (service.is_update_paused(), service.is_updating()) {
            (true, _) => ("has a paused update", TaskStyle::Failed),
            (false, true) => ("is updating", TaskStyle::Starting),
            (false, false) => ("was updated", TaskStyle::Running),
        };
        let id = format!("event-{}-updated", service.id);
        let text = describe_service(service, action, &status.message);
        events.push(Event { timestamp, style, id, text });
    }

    events
}

fn describe_service(service: &Service, action: &str, reason: &str) -> Html {
    let name = service.spec_name();
    html! {
        "service " a href={ "/service/" (name) } { (name) } " " (action)
        @if !reason.is_empty() { ": " (reason) }
    }
}
