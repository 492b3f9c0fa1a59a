//! Service list, grouped by stack.

use std::collections::BTreeSet;

use maud::{Html, html};
use swarm_api::service_spec::Mode;
use swarm_api::stack::quota::Resource;
use swarm_api::{Service, StackQuotaStatus};
use swarm_docker_types::display::{mode, ports, without_digest};

use super::PageContent;
use super::format::{pluralize, render_block, time_element};
use crate::cluster::service_summary::ServiceSummary;
use crate::cluster::task_style::is_on_map;
use crate::cluster::{ClusterState, TaskGroups};

/// Maximum number of task blocks per service. Larger services show only the task count.
const MAX_BLOCKS: usize = 24;

/// Renders one service table per stack.
pub fn render(cluster: &ClusterState) -> PageContent {
    let tasks_by_service = cluster.tasks_by_service();
    let mut content = PageContent::new("services");
    let stacks = cluster.stacks();
    if stacks.is_empty() {
        content.add("no-services", no_services());
    }

    for (name, services) in stacks {
        let id = format!("stack-{name}");
        let rows = service_rows(cluster, &services, &tasks_by_service);
        let table = html! {
            section.stack #(id) {
                h2 {
                    @if name.is_empty() { "No stack" }
                    @else { a href={ "/stack/" (name) } { (name) } }
                    " " small { (pluralize(services.len(), "service")) }
                    @if let Some(quota) = cluster.quotas.get(name) {
                        " " small { (quota_usage(quota)) }
                    }
                }
                (service_table(&rows))
            }
        };
        content.add_list(id, table, &rows);
    }
    content
}

/// Renders the text for a cluster without services.
pub fn no_services() -> Html {
    html! {
        div.empty #no-services {
            h2 { "No services yet" }
            p {
                "A service runs a number of identical containers across the nodes. Operators and \
                 admins can deploy one as part of a " a href="/stacks/deploy" { "stack" } ", or run:"
            }
            pre { "swarmctl service create --name web --publish 80:80 nginx" }
        }
    }
}

/// Renders a row for each service.
pub fn service_rows(
    cluster: &ClusterState,
    services: &[&Service],
    tasks: &TaskGroups<'_>,
) -> Vec<Html> {
    let rows = services.iter().map(|service| {
        let tasks = tasks.get(service.id.as_str()).map_or(&[][..], Vec::as_slice);
        service_row(cluster, &ServiceSummary::new(cluster, service, tasks))
    });
    rows.collect()
}

/// Renders the table around [`service_rows`].
pub fn service_table(rows: &[Html]) -> Html {
    html! {
        table {
            thead { tr {
                th { "Service" } th.num { "Replicas" } th { "Tasks" }
                th { "Image" } th { "Ports" } th { "Updated" } td {}
            } }
            tbody { @for row in rows { (row) } }
        }
    }
}

/// Formats the usage and limit of each resource.
pub fn quota_usage(quota: &StackQuotaStatus) -> String {
    let usage = Resource::ALL.map(|resource| {
        let used = resource.format(quota.usage(resource));
        let limit = resource.format(quota.limit(resource));
        format!("{} {used}/{limit}", resource.name())
    });
    format!("(quota: {})", usage.join(", "))
}

fn service_row(cluster: &ClusterState, status: &ServiceSummary<'_>) -> Html {
    let service = status.service;
    let name = service.spec_name();
    let stack = crate::cluster::stack_name(service);
    let short_name =
        name.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_')).unwrap_or(name);
    let image = service
        .spec
        .as_ref()
        .and_then(|spec| spec.container())
        .map_or("", |container| &container.image);
    let updated = service.meta.as_ref().and_then(|meta| meta.updated_at);

    html! {
        tr #{ "service-" (service.id) } data-service=(name) {
            th scope="row" { a href={ "/service/" (name) } { (short_name) } }
            td.num { (replica_count(status)) }
            td.status { (task_blocks(cluster, status)) (status_badges(status)) }
            td.image { (without_digest(image)) }
            td.ports { (ports(service.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports))) }
            td.timestamp { (time_element(updated.as_ref())) }
            td { a href={ "/service/" (name) "/logs" } aria-label={ "Logs of " (name) } { "Logs" } }
        }
    }
}

/// Renders running/desired replicas, or completed/total tasks for a job.
pub fn replica_count(status: &ServiceSummary<'_>) -> Html {
    let counts = &status.counts;
    html! {
        @if status.service.is_job() {
            (counts.completed) "/" (counts.total_completions) " completed"
        } @else {
            span.danger[status.is_degraded || status.problem.is_some()] { (counts.running) "/" (counts.desired) }
        }
    }
}

fn task_blocks(cluster: &ClusterState, status: &ServiceSummary<'_>) -> Html {
    let mut visible: Vec<_> = status.tasks.iter().filter(|task| is_on_map(task)).collect();
    visible.sort_by_key(|task| (task.slot, &task.node_id));
    let exceeds_limit = visible.len() > MAX_BLOCKS;
    html! {
        @if !exceeds_limit && !visible.is_empty() {
            span.squares { @for task in visible { (render_block(cluster, task, "", html! {})) } }
        }
    }
}

/// Renders a service's update state, scale-to-zero marker and task errors.
pub fn status_badges(status: &ServiceSummary<'_>) -> Html {
    let is_scaled_to_zero = status.service.mode() == Mode::Replicated(Default::default());
    html! {
        @if let Some(update) = status.update_summary() { " " span.warning { (update) } }
        @if status.service.is_sleeping() { " " span.muted { "sleeping until the next request" } }
        @else if is_scaled_to_zero { " " span.muted { "scaled to 0" } }
        @if let Some(problem) = status.problem { " " span.reason { (problem) } }
        @for error in status.errors {
            " " span.reason { (error.message) }
            @if let Some(at) = error.retry_at {
                span.muted { ", retry " (time_element(Some(&at))) }
            }
        }
    }
}

/// Describes the service mode and the number of nodes that run its tasks.
pub fn placement_summary(cluster: &ClusterState, status: &ServiceSummary<'_>) -> String {
    let visible = status.tasks.iter().filter(|task| is_on_map(task));
    let nodes: BTreeSet<&str> = visible.map(|task| task.node_id.as_str()).collect();
    let node_count = nodes.into_iter().filter(|id| cluster.nodes.contains_key(*id)).count();
    format!("{} on {}", mode(status.service), pluralize(node_count, "node"))
}
