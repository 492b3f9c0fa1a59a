//! Node page: details, resource usage and tasks.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use maud::{Html, html};
use swarm_api::{Node, NodeAvailability, Task};
use swarm_docker_types::node::role;

use super::PageContent;
use super::format::format_size;
use super::map::{resource_usage, state_badges};
use super::task_details::{Column, task_table};
use crate::cluster::{ClusterState, created_index};
use crate::permissions::Permissions;

const NANOS_PER_CPU: i64 = 1_000_000_000;

/// Renders the page for the node with the given ID.
pub fn render(cluster: &ClusterState, id: &str, permissions: &Permissions) -> PageContent {
    let Some(node) = cluster.nodes.get(id) else {
        let text = "This node is no longer part of the cluster.";
        return PageContent::new("node-page")
            .with("not-found", html! { div.empty #not-found { p { (text) } } });
    };

    let mut tasks: Vec<&Task> = cluster.tasks.values().filter(|task| task.node_id == id).collect();
    tasks.sort_by_key(|task| Reverse(created_index(task)));

    let overview = html! {
        div.overview #overview {
            p.status-line {
                @if node.is_available() { "Ready. " } @else { (state_badges(cluster, node)) }
                (resource_usage(cluster, node))
            }
            (drain_obstacles(cluster, node))
            (render_properties(cluster, node))
            @if permissions.is_admin() { (action_buttons(node)) }
        }
    };

    let columns = [Column::Name, Column::State, Column::Since, Column::Image];
    PageContent::new("node-page")
        .with("overview", overview)
        .with("tasks", task_table(cluster, "Tasks", &tasks, &columns))
}

/// Renders the reasons why the replacements of a draining node's tasks do not start.
fn drain_obstacles(cluster: &ClusterState, node: &Node) -> Html {
    if node.availability() != NodeAvailability::Drain {
        return html! {};
    }

    let services: BTreeSet<&str> = cluster.tasks_on(node).map(|task| &*task.service_id).collect();
    let mut obstacles = BTreeSet::new();
    for task in cluster.tasks.values().filter(|task| services.contains(&*task.service_id)) {
        if task.should_run() && task.node_id != node.id && !task.status_reason().is_empty() {
            obstacles.insert((cluster.task_name(task), task.status_reason()));
        }
    }

    html! {
        @for (name, reason) in obstacles {
            p.notice { (name) " cannot move: " span.reason { (reason) } }
        }
    }
}

fn render_properties(cluster: &ClusterState, node: &Node) -> Html {
    let description = node.description.clone().unwrap_or_default();
    let resources = description.resources.unwrap_or_default();
    let platform = description.platform.unwrap_or_default();
    let version = description.engine.map(|engine| engine.version).unwrap_or_default();
    let address = node.status.as_ref().map_or("", |status| &status.addr);
    let labels = node
        .spec
        .as_ref()
        .and_then(|spec| spec.annotations.as_ref())
        .map(|annotations| &annotations.labels);

    html! {
        dl.properties {
            div { dt { "Role" } dd { (role_label(node)) } }
            @if !address.is_empty() { div { dt { "Address" } dd { (address) } } }
            @if resources.nano_cpus > 0 {
                div { dt { "CPUs" } dd { (resources.nano_cpus / NANOS_PER_CPU) } }
                div { dt { "Memory" } dd { (format_size(resources.memory_bytes.unsigned_abs())) } }
            }
            div { dt { "Platform" } dd { (platform.os) "/" (platform.architecture) } }
            div { dt { "Version" } dd { (version) } }
            @if let Some(export) = &cluster.log_export {
                div { dt { "Cluster log export" } dd { (export.endpoint) } }
            }
            @for (key, value) in labels.into_iter().flatten() {
                div { dt { (key) } dd { @if value.is_empty() { "set" } @else { (value) } } }
            }
        }
    }
}

/// Describes the node's role, including leadership.
pub fn role_label(node: &Node) -> &'static str {
    match &node.manager_status {
        Some(status) if status.leader => "manager (leader)",
        _ => role(node.role()),
    }
}

fn action_buttons(node: &Node) -> Html {
    let is_active = node.availability() == NodeAvailability::Active;
    html! {
        div.actions data-target=(node.id) data-name=(node.hostname()) {
            @if !is_active { button type="button" data-action="active" { "Activate…" } }
            @if is_active { button type="button" data-action="pause" { "Pause…" } }
            @if node.availability() != NodeAvailability::Drain {
                button type="button" data-action="drain" { "Drain…" }
            }
        }
    }
}
