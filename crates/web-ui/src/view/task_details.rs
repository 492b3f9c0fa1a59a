//! Task table and task page.

use std::collections::BTreeSet;

use maud::{Html, html};
use swarm_api::Task;
use swarm_api::id::short;
use swarm_api::text::natural_sort::natural_cmp;
use swarm_docker_types::display::{capitalize, host_ports, without_digest};
use swarm_docker_types::task::state;

use super::PageContent;
use super::format::time_element;
use crate::cluster::ClusterState;
use crate::cluster::task_style::TaskStyle;

/// Maximum number of previous tasks in a table.
const MAX_HISTORY: usize = 50;

/// Column of a task table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Column {
    Name,
    Node,
    State,
    Since,
    Image,
}

impl Column {
    fn heading(self) -> &'static str {
        match self {
            Self::Name => "Task",
            Self::Node => "Node",
            Self::State => "State",
            Self::Since => "Since",
            Self::Image => "Image",
        }
    }

    fn cell(self, cluster: &ClusterState, task: &Task) -> Html {
        let image = task.container().map_or("", |container| &container.image);
        let since = task.status.as_ref().and_then(|status| status.timestamp);
        match self {
            Self::Name => html! {
                th scope="row" { a href={ "/task/" (task.id) } { (cluster.task_name(task)) } }
            },
            Self::Node => html! {
                td { @if !task.node_id.is_empty() {
                    a href={ "/node/" (task.node_id) } { (cluster.hostname(&task.node_id)) }
                } }
            },
            Self::State => html! { td.status { (task_state(cluster, task)) } },
            Self::Since => html! { td.timestamp { (time_element(since.as_ref())) } },
            Self::Image => html! { td.image { (without_digest(image)) } },
        }
    }
}

/// Renders a task's state and, if the task is not running, the reason.
fn task_state(cluster: &ClusterState, task: &Task) -> Html {
    let style = TaskStyle::for_task(task, cluster.nodes.get(&task.node_id));
    let reason = task.pending_reason();
    html! {
        i.task.(style.as_str()) {} " "
        @if style == TaskStyle::Unknown { "Unknown: node is down" }
        @else { (capitalize(state(task.state()))) }
        @if !reason.is_empty() { " " span.reason { (reason) } }
        @if task.is_delayed() {
            span.muted { ", retry " (time_element(task.start_after.as_ref())) }
        }
    }
}

/// Renders a table of `tasks`, which must be sorted newest first. Replaced tasks are listed in a
/// collapsed section.
pub fn task_table(
    cluster: &ClusterState,
    title: &str,
    tasks: &[&Task],
    columns: &[Column],
) -> Html {
    let mut seen_names = BTreeSet::new();
    let mut current = Vec::new();
    let mut history = Vec::new();
    for &task in tasks {
        // A task that has ended stays current until it is replaced or shut down.
        let is_newest = seen_names.insert(cluster.task_name(task));
        if !task.is_terminal() || (is_newest && task.should_run()) {
            current.push(task);
        } else {
            history.push(task);
        }
    }
    current.sort_by(|a, b| natural_cmp(&cluster.task_name(a), &cluster.task_name(b)));

    html! {
        section.tasks #tasks {
            h2 { (title) }
            @if current.is_empty() { p.muted { "No tasks." } }
            @else { (render_table(cluster, &current, columns)) }
            @if !history.is_empty() {
                details #history {
                    summary { "Task history (" (history.len()) ")" }
                    (render_table(cluster, &history[..history.len().min(MAX_HISTORY)], columns))
                }
            }
        }
    }
}

fn render_table(cluster: &ClusterState, tasks: &[&Task], columns: &[Column]) -> Html {
    html! {
        table {
            thead { tr { @for column in columns { th { (column.heading()) } } } }
            tbody { @for task in tasks {
                tr { @for column in columns { (column.cell(cluster, task)) } }
            } }
        }
    }
}

/// Renders the page for the task with the given ID.
pub fn render(cluster: &ClusterState, id: &str) -> PageContent {
    let Some(task) = cluster.tasks.get(id) else {
        let text =
            "This task no longer exists. Only the most recent tasks of a service are retained.";
        return PageContent::new("task-page")
            .with("not-found", html! { div.empty #not-found { p { (text) } } });
    };

    let status = task.status.clone().unwrap_or_default();
    let container = status.container.unwrap_or_default();
    let ports = host_ports(task);
    let node = cluster.hostname(&task.node_id);
    let image = task.container().map_or("", |container| &container.image);

    let overview = html! {
        div.overview #overview {
            p.status-line {
                (task_state(cluster, task)) " " (time_element(status.timestamp.as_ref()))
            }
            dl.properties {
                div { dt { "Service" } dd {
                    a href={ "/service/" (task.service_name()) } { (task.service_name()) }
                } }
                @if !node.is_empty() {
                    div { dt { "Node" } dd { a href={ "/node/" (task.node_id) } { (node) } } }
                }
                div { dt { "Image" } dd { (without_digest(image)) } }
                @if !ports.is_empty() { div { dt { "Ports" } dd { (ports) } } }
                @if task.is_terminal() && container.exit_code != 0 {
                    div { dt { "Exit code" } dd { (container.exit_code) } }
                }
                @if let Some(reason) = task.userns_fallback() {
                    div { dt { "User namespace" } dd { "host: " (reason) } }
                }
                @if !container.container_id.is_empty() {
                    div { dt { "Container" } dd { code { (short(&container.container_id)) } } }
                }
            }
        }
    };

    PageContent::new("task-page").with("overview", overview)
}
