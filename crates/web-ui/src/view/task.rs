//! Tasks: a table of several, and one as a page.

use std::collections::BTreeSet;

use maud::{Markup, html};
use swarm_api::Task;
use swarm_api::id::short;
use swarm_api::natural_sort::natural_cmp;
use swarm_docker_types::display::{capitalize, host_ports, without_digest};
use swarm_docker_types::task::state;

use super::PageContent;
use super::format::time;
use crate::cluster::Cluster;
use crate::cluster::service_status::{is_delayed, pending_reason};
use crate::cluster::task_style::TaskStyle;

/// Ended tasks that a table shows.
const MAX_HISTORY: usize = 50;

/// What a table says of each task.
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

    fn cell(self, cluster: &Cluster, task: &Task) -> Markup {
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
            Self::State => html! { td.run { (task_state(cluster, task)) } },
            Self::Since => html! { td.when { (time(since.as_ref())) } },
            Self::Image => html! { td.image { (without_digest(image)) } },
        }
    }
}

/// The state of a task in a word, with why it does not run.
fn task_state(cluster: &Cluster, task: &Task) -> Markup {
    let style = TaskStyle::for_task(task, cluster.nodes.get(&task.node_id));
    let reason = pending_reason(task);
    html! {
        i.t.(style.as_str()) {} " "
        @if style == TaskStyle::Unknown { "Unknown: its node is down" }
        @else { (capitalize(state(task.state()))) }
        @if !reason.is_empty() { " " span.why { (reason) } }
        @if is_delayed(task) { span.soft { ", again " (time(task.start_after.as_ref())) } }
    }
}

/// A table of `tasks`, which are ordered from the newest. Those in whose place others are by now are behind a line that opens.
pub fn table(cluster: &Cluster, title: &str, tasks: &[&Task], columns: &[Column]) -> Markup {
    let mut names = BTreeSet::new();
    let (mut current, history): (Vec<&Task>, Vec<&Task>) =
        tasks.iter().copied().partition(|task| {
            let is_newest = names.insert(cluster.task_name(task));
            !task.is_terminal() || (is_newest && task.should_run())
        });
    current.sort_by(|a, b| natural_cmp(&cluster.task_name(a), &cluster.task_name(b)));
    let rows = |tasks: &[&Task]| {
        html! {
            table {
                thead { tr { @for column in columns { th { (column.heading()) } } } }
                tbody { @for task in tasks {
                    tr { @for column in columns { (column.cell(cluster, task)) } }
                } }
            }
        }
    };
    html! {
        section.tasks #tasks {
            h2 { (title) }
            @if current.is_empty() { p.soft { "None." } } @else { (rows(&current)) }
            @if !history.is_empty() {
                details #history {
                    summary { "Earlier ones (" (history.len()) ")" }
                    (rows(&history[..history.len().min(MAX_HISTORY)]))
                }
            }
        }
    }
}

pub fn render(cluster: &Cluster, id: &str) -> PageContent {
    let Some(task) = cluster.tasks.get(id) else {
        let text = "This task is gone: a service keeps its last few only.";
        return PageContent::new("of-task")
            .with("gone", html! { div.empty #gone { p { (text) } } });
    };
    let status = task.status.clone().unwrap_or_default();
    let container = status.container.unwrap_or_default();
    let (ports, node) = (host_ports(task), cluster.hostname(&task.node_id));
    let image = task.container().map_or("", |container| &container.image);
    let head = html! {
        div.head #head {
            p.line { (task_state(cluster, task)) " " (time(status.timestamp.as_ref())) }
            dl.facts {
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
                @if !container.container_id.is_empty() {
                    div { dt { "Container" } dd { code { (short(&container.container_id)) } } }
                }
            }
        }
    };
    PageContent::new("of-task").with("head", head)
}
