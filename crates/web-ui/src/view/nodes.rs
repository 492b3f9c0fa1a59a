//! Node list.

use std::collections::HashMap;

use maud::{Html, html};
use swarm_api::{Node, TaskState};

use super::PageContent;
use super::map::{resource_usage, state_badges};
use super::node_details::role_label;
use crate::cluster::ClusterState;

/// Renders a table of all nodes.
pub fn render(cluster: &ClusterState) -> PageContent {
    let mut running: HashMap<&str, usize> = HashMap::new();
    for task in cluster.overview_tasks().filter(|task| task.state() == TaskState::Running) {
        *running.entry(task.node_id.as_str()).or_default() += 1;
    }

    let mut rows = Vec::new();
    for node in cluster.sorted_nodes() {
        let running = running.get(node.id.as_str()).copied().unwrap_or(0);
        rows.push(row(cluster, node, running));
    }
    let table = html! {
        section #nodes {
            table {
                thead { tr {
                    th { "Node" } th { "Role" } th { "Status" } th.num { "Running tasks" }
                    th { "Usage" } th { "Address" } th { "Version" }
                } }
                tbody { @for row in &rows { (row) } }
            }
        }
    };

    let mut content = PageContent::new("nodes");
    content.add_list("nodes", table, &rows);
    content
}

fn row(cluster: &ClusterState, node: &Node, running: usize) -> Html {
    let engine = node.description.as_ref().and_then(|description| description.engine.as_ref());
    html! {
        tr #{ "node-" (node.id) } {
            th scope="row" { a href={ "/node/" (node.id) } { (node.hostname()) } }
            td { (role_label(node)) }
            td {
                @if node.is_available() { span.badge.success { "ready" } }
                @else { (state_badges(cluster, node)) }
            }
            td.num data-label="Tasks" {
                @if node.is_down() { "unknown" }
                @else if cluster.has_all_tasks() { (running) }
                @else { "–" }
            }
            td.muted { (resource_usage(cluster, node)) }
            td.muted { (node.status.as_ref().map_or("", |status| &status.addr)) }
            td.muted { (engine.map_or("", |engine| &engine.version)) }
        }
    }
}
