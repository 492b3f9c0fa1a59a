//! Cluster map, which shows each node with its tasks as blocks.

use std::collections::{BTreeMap, HashMap};

use maud::{Html, html};
use swarm_api::text::natural_sort::natural_cmp;
use swarm_api::{Node, NodeAvailability, Reachability, Task};
use swarm_client::cache::{Coverage, TaskSource};
use swarm_docker_types::display::without_digest;

use super::PageContent;
use super::format::{percent, pluralize, render_block, time_element};
use crate::cluster::ClusterState;
use crate::cluster::service_summary::ServiceSummary;
use crate::cluster::task_style::{TaskStyle, is_on_map};

/// Limits of the detailed layout, which shows each task's name and image.
const MAX_DETAILED_NODES: usize = 6;
const MAX_DETAILED_TASKS_PER_NODE: usize = 16;
/// Usage percentage at which a node is highlighted, even in layouts that otherwise hide usage.
const HIGH_USAGE_PERCENT: u64 = 85;
/// Maximum number of degraded services listed initially, so that the map remains visible.
const MAX_VISIBLE_PROBLEMS: usize = 6;
/// Maximum total number of tasks for labeled blocks. Larger clusters use plain squares.
const MAX_LABELED_TASKS: usize = 240;

/// Renders the cluster map.
pub fn render(cluster: &ClusterState) -> PageContent {
    let mut tasks_by_node: HashMap<&str, Vec<&Task>> = HashMap::new();
    for task in cluster.overview_tasks().filter(|task| is_on_map(task)) {
        let node = cluster.nodes.get(&task.node_id).map_or("", |node| node.id.as_str());
        tasks_by_node.entry(node).or_default().push(task);
    }
    for tasks in tasks_by_node.values_mut() {
        tasks.sort_by(|a, b| compare_tasks(a, b));
    }

    let density = if cluster.has_all_tasks() {
        density_class(cluster.nodes.len(), &tasks_by_node)
    } else {
        "dense"
    };
    // In small clusters, the node columns share the page width.
    let width_class = match cluster.nodes.len() {
        count if count <= MAX_DETAILED_NODES => format!(" nodes-{count}"),
        _ => String::new(),
    };

    let mut content = PageContent::new(format!("map {density}{width_class}"));
    content.add("summary", summary(cluster, &tasks_by_node));
    content.add("problems", problems(cluster));

    let unassigned = tasks_by_node.get("").map_or(&[][..], Vec::as_slice);
    if !unassigned.is_empty() {
        let blocks = task_blocks(cluster, unassigned, density);
        let body = html! { h2 { "Unassigned" } div.tasks { @for block in &blocks { (block) } } };
        content.add_list("unassigned", html! { section.node #unassigned { (body) } }, &blocks);
    }

    for node in cluster.sorted_nodes() {
        let tasks = tasks_by_node.get(node.id.as_str()).map_or(&[][..], Vec::as_slice);
        let blocks = task_blocks(cluster, tasks, density);
        let id = format!("node-{}", node.id);
        content.add_list(id, node_column(cluster, node, &blocks), &blocks);
    }

    if cluster.services.is_empty() && !cluster.nodes.is_empty() {
        content.add("no-services", super::services::no_services());
    }
    content
}

/// Orders tasks by service, so that a service's tasks are adjacent on every node.
fn compare_tasks(a: &Task, b: &Task) -> std::cmp::Ordering {
    natural_cmp(a.service_name(), b.service_name())
        .then_with(|| (a.slot, &a.id).cmp(&(b.slot, &b.id)))
}

/// Returns the CSS class of the most detailed layout that fits the cluster.
fn density_class(node_count: usize, tasks_by_node: &HashMap<&str, Vec<&Task>>) -> &'static str {
    let max_per_node = tasks_by_node.values().map(Vec::len).max().unwrap_or(0);
    let total: usize = tasks_by_node.values().map(Vec::len).sum();

    if node_count <= MAX_DETAILED_NODES && max_per_node <= MAX_DETAILED_TASKS_PER_NODE {
        "detailed"
    } else if total <= MAX_LABELED_TASKS {
        "compact"
    } else {
        "dense"
    }
}

fn task_blocks(cluster: &ClusterState, tasks: &[&Task], density: &str) -> Vec<Html> {
    tasks.iter().map(|task| task_block(cluster, task, density)).collect()
}

fn task_block(cluster: &ClusterState, task: &Task, density: &str) -> Html {
    let label = if task.slot == 0 { task.service_name().to_owned() } else { task.slot_name() };
    let image = match task.container() {
        Some(container) if density == "detailed" => Some(without_digest(&container.image)),
        _ => None,
    };
    // Omit the registry and namespace to save space.
    let image = image.as_ref().and_then(|image| image.rsplit('/').next());
    render_block(cluster, task, &label, html! { @if let Some(image) = image { small { (image) } } })
}

fn node_column(cluster: &ClusterState, node: &Node, blocks: &[Html]) -> Html {
    let is_inactive = node.is_down() || node.availability() != NodeAvailability::Active;
    html! {
        section.node.inactive[is_inactive] #{ "node-" (node.id) } {
            h2 { a href={ "/node/" (node.id) } { (node.hostname()) } (role_badge(node)) }
            p.state { (state_badges(cluster, node)) (resource_usage(cluster, node)) }
            div.tasks { @for block in blocks { (block) } }
        }
    }
}

/// Renders a node's manager status. Empty for workers.
pub fn role_badge(node: &Node) -> Html {
    let label = match &node.manager_status {
        None => return html! {},
        Some(status) if status.leader => "leader",
        Some(status) if status.reachability() == Reachability::Unreachable => {
            "manager, unreachable"
        }
        Some(_) => "manager",
    };
    html! { " " small { (label) } }
}

/// Renders warnings about a node's state, availability, disk space and firewall.
pub fn state_badges(cluster: &ClusterState, node: &Node) -> Html {
    let status = node.status.clone().unwrap_or_default();
    let disk_warning = status.disk.map(|disk_warning| disk_warning.available).unwrap_or_default();
    html! {
        @if node.is_down() {
            strong.danger { "down" } " " (time_element(status.since.as_ref())) " "
        } @else if !node.is_ready() {
            strong.danger { "not ready" } " "
        }
        @if let Some(label) = availability_label(cluster, node) { strong.warning { (label) } " " }
        @if !disk_warning.is_empty() { strong.danger { (disk_warning) } " " }
        @for block in node.firewall_blocks() {
            strong.danger title=(block.warning()) { (block.summary()) } " "
        }
        @if let Some(error) = node.http_proxy_error() {
            strong.danger title=(error) { "HTTP proxy failing" } " "
        }
    }
}

/// Describes a node that is not active. It is drained only once it is known to have no task.
fn availability_label(cluster: &ClusterState, node: &Node) -> Option<&'static str> {
    let is_known = || cluster.coverage(&TaskSource::Node(node.id.clone())) == Coverage::Complete;
    match node.availability() {
        NodeAvailability::Active => None,
        NodeAvailability::Pause => Some("paused"),
        NodeAvailability::Drain if cluster.tasks_on(node).next().is_some() => Some("draining"),
        NodeAvailability::Drain if is_known() => Some("drained"),
        NodeAvailability::Drain => Some("set to drain"),
    }
}

/// Renders CPU, memory and disk usage, if the managers report it.
pub fn resource_usage(cluster: &ClusterState, node: &Node) -> Html {
    let resources =
        node.description.as_ref().and_then(|description| description.resources.as_ref());
    let Some((used, capacity)) = cluster.usage.get(&node.id).zip(resources) else {
        return html! {};
    };
    if node.is_down() {
        return html! {};
    }

    let cpu = percent(used.nano_cpus, capacity.nano_cpus.unsigned_abs());
    let memory = percent(used.memory_bytes, capacity.memory_bytes.unsigned_abs());
    let disk = percent(used.disk_bytes, used.disk_total);
    html! {
        @for (name, value) in [("CPU", cpu), ("memory", memory), ("disk", disk)] {
            @if let Some(value) = value {
                span.usage.warning[value >= HIGH_USAGE_PERCENT] { (name) " " b { (value) " %" } }
                " "
            }
        }
    }
}

/// Renders the number of tasks per style, which also serves as the legend.
fn summary(cluster: &ClusterState, tasks_by_node: &HashMap<&str, Vec<&Task>>) -> Html {
    let mut counts_by_style: BTreeMap<TaskStyle, usize> = BTreeMap::from([(TaskStyle::Running, 0)]);
    for task in tasks_by_node.values().flatten() {
        *counts_by_style
            .entry(TaskStyle::for_task(task, cluster.nodes.get(&task.node_id)))
            .or_default() += 1;
    }

    if !cluster.has_all_tasks() {
        let running = usize::try_from(cluster.replica_totals().0).unwrap_or(usize::MAX);
        counts_by_style.insert(TaskStyle::Running, running);
    }

    let down_count = cluster.nodes.values().filter(|node| !node.is_ready()).count();
    html! {
        p.summary #summary {
            span {
                (pluralize(cluster.nodes.len(), "node"))
                @if down_count > 0 { ", " strong.danger { (down_count) " down" } }
            }
            @for (style, number) in counts_by_style.iter().rev() {
                span { i.task.(style.as_str()) {} " " b { (number) } " " (style.as_str()) }
            }
            @if !cluster.has_all_tasks() {
                span { "Large cluster: open a node or service to see its tasks" }
            }
        }
    }
}

/// Renders degraded and updating services with their errors. Blocked services (those with task
/// errors or a paused update) are listed first.
fn problems(cluster: &ClusterState) -> Html {
    let tasks_by_service = cluster.tasks_by_service();
    let mut services: Vec<_> = cluster.services.values().collect();
    services.sort_by(|a, b| natural_cmp(a.spec_name(), b.spec_name()));

    let mut rows = Vec::new();
    let mut converging = Vec::new();
    for service in services {
        let tasks = tasks_by_service.get(service.id.as_str()).map_or(&[][..], Vec::as_slice);
        let status = ServiceSummary::new(cluster, service, tasks);
        if !status.is_degraded && !service.is_updating() {
            continue;
        }

        if is_blocked(&status) {
            rows.push(problem_row(&status));
        } else {
            converging.push(problem_row(&status));
        }
    }
    rows.extend(converging);

    let (visible, collapsed) = rows.split_at(rows.len().min(MAX_VISIBLE_PROBLEMS));
    html! {
        div.problems #problems hidden[rows.is_empty()] {
            ul { @for row in visible { (row) } }
            @if !collapsed.is_empty() {
                details #more-problems {
                    summary { (collapsed.len()) " more" }
                    ul { @for row in collapsed { (row) } }
                }
            }
        }
    }
}

/// Returns whether a service is blocked, as opposed to converging.
fn is_blocked(status: &ServiceSummary<'_>) -> bool {
    status.has_task_errors() || status.service.is_update_paused()
}

fn problem_row(status: &ServiceSummary<'_>) -> Html {
    let name = status.service.spec_name();
    let ServiceSummary { counts, errors, .. } = status;

    html! {
        li.converging[!is_blocked(status)] {
            a href={ "/service/" (name) } { (name) }
            " " span.num { (counts.running) " of " (counts.desired) }
            @if let Some(update) = status.update_summary() { " " span.warning { (update) } }
            @for error in *errors {
                " " span.reason { (error.message) }
                @if error.retry_at.is_some() { ", retry " (time_element(error.retry_at.as_ref())) }
            }
        }
    }
}
