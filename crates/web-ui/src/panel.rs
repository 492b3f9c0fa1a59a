//! Page fragments that are loaded separately, because their data is not cached or depends on the
//! user's role.

use std::time::Duration;

use maud::{Markup, html};
use serde::Deserialize;
use swarm_api::{Service, ServiceSpec, time};
use swarm_client::{CallError, Client, call};
use swarm_docker_types::display::without_digest;
use swarm_docker_types::history::versions as service_versions;
use swarm_docker_types::wire::Mirror;
use swarm_rpc::{
    GetServiceRequest, GetUsageRequest, GetUsageResponse, ListAuditEventsRequest, UsageSample,
    UsageSeries,
};

use crate::cache::{ClusterCache, is_unsupported_or_denied};
use crate::cluster::ClusterState;
use crate::permissions::Permissions;
use crate::plot::{Chart, Range, TimeAxis, Unit};
use crate::view::format;

/// Maximum number of audit events to show.
const MAX_AUDIT_EVENTS: usize = 100;
/// Time range of the audit log panel.
const AUDIT_WINDOW: Duration = Duration::from_secs(24 * 60 * 60);
/// Maximum number of services to chart, ranked by CPU usage.
const MAX_CHARTED_SERVICES: usize = 24;

/// Renders the audit log, newest first.
pub async fn audit(client: &Client) -> Result<Markup, CallError> {
    let since = std::time::SystemTime::now() - AUDIT_WINDOW;
    let request =
        ListAuditEventsRequest { since: Some(time::timestamp(since)), ..Default::default() };
    let mut events = match client.audit().list_audit_events(request).await {
        Ok(response) => response.into_inner().events,
        Err(status) if is_unsupported_or_denied(status.code()) => {
            return Ok(html! { p.muted { "The audit log is available only to admins." } });
        }
        Err(status) => return Err(client.classify_error(status).await),
    };

    events.reverse();
    events.truncate(MAX_AUDIT_EVENTS);

    Ok(html! {
        @if events.is_empty() { p.muted { "No audit events in the last 24 hours." } }
        @else {
            table {
                thead { tr {
                    th { "Time" } th { "User" } th { "Action" } th { "Object" } th { "Outcome" }
                } }
                tbody { @for event in &events {
                    tr {
                        td.timestamp { (format::time_element(event.timestamp.as_ref())) }
                        td title=(event.source_addr) { (event.user) }
                        td {
                            (event.action.replace('_', " "))
                            @if event.count > 1 { " ×" (event.count) }
                        }
                        td { (event.object) @if !event.node.is_empty() { " on " (event.node) } }
                        td.danger[event.outcome != "done"] { (event.outcome) }
                    }
                } }
            }
        }
    })
}

/// Renders the version history of a service, with a rollback button for each previous version.
pub async fn versions(
    client: &Client,
    name: String,
    permissions: &Permissions,
) -> Result<Markup, CallError> {
    let request = GetServiceRequest { service: name.clone() };
    let response = call!(client, get_service, request)?;
    let service = response.service.unwrap_or_default();
    let versions = service_versions(&service);
    let current = response.outcome.as_ref();

    Ok(html! {
        table data-target=(name) {
            thead { tr {
                th.num { "Version" } th { "Since" } th { "Author" } th { "Image" } th { "Result" }
                th { "Changed" } td {}
            } }
            tbody { @for (index, version) in versions.iter().enumerate() {
                tr {
                    td.num { (version.number) }
                    td.timestamp { (format::time_element(version.active_since.as_ref())) }
                    td { (version.author) }
                    td.image { (image_name(version.spec)) }
                    td {
                        @if let Some(outcome) = service.outcome_of(version.number, current) {
                            (format::result_badge(outcome.result()))
                            @if !outcome.reason.is_empty() { p.hint { (outcome.reason) } }
                        }
                    }
                    td { (version.changed.join(", ")) }
                    td { @if index == 0 {
                        span.muted { "current" }
                    } @else if may_restore(permissions, &service, version.spec) {
                        button type="button" data-action="rollback" data-value=(version.number) {
                            "Restore this version…"
                        }
                    } }
                }
            } }
        }
    })
}

/// Returns whether the user may control the tasks of both `spec` and the service's current spec.
fn may_restore(permissions: &Permissions, service: &Service, spec: &ServiceSpec) -> bool {
    let annotations = spec.annotations.as_ref();
    permissions.may_control_task(annotations, spec.task.as_ref())
        && permissions.may_control_task(annotations, service.task_spec())
}

/// Renders the service spec in the format of `service inspect`. The spec is requested as the user,
/// so the managers redact it for the user's role.
pub async fn settings(client: &Client, name: String) -> Result<Markup, CallError> {
    let request = GetServiceRequest { service: name };
    let service = call!(client, get_service, request)?.service.unwrap_or_default();
    let spec = service.spec.as_ref().map(swarm_docker_types::spec::ServiceSpec::from_api);
    let spec = serde_json::to_string_pretty(&spec).unwrap_or_default();
    Ok(html! { pre tabindex="0" role="group" aria-label="Settings" { (spec) } })
}

fn image_name(spec: &ServiceSpec) -> String {
    without_digest(spec.container().map_or("", |container| &container.image))
}

/// Selects the service or node to chart. If both are empty, all nodes and the busiest services are
/// selected.
#[derive(Debug, Default, Deserialize)]
pub struct UsageQuery {
    #[serde(default)]
    service: String,
    #[serde(default)]
    node: String,
    #[serde(default)]
    range: Range,
}

/// Renders usage charts for nodes and services.
pub async fn usage(
    client: &Client,
    cache: &ClusterCache,
    query: &UsageQuery,
) -> Result<Markup, CallError> {
    let window = Duration::from_secs(query.range.seconds().unsigned_abs());
    let request = GetUsageRequest { window: Some(time::to_proto(window)), include_tasks: false };
    let response = match client.usage().get_usage(request).await {
        Ok(response) => response.into_inner(),
        Err(status) if is_unsupported_or_denied(status.code()) => {
            return Ok(html! { p.muted { "Usage metrics are not available." } });
        }
        Err(status) => return Err(client.classify_error(status).await),
    };

    // The usage page has no event stream that would keep the cache synchronized.
    let _subscriber = cache.subscribe_when_ready().await;
    Ok(charts(&cache.read(), response, query))
}

fn charts(cluster: &ClusterState, mut usage: GetUsageResponse, query: &UsageQuery) -> Markup {
    // The managers' clock may differ from this machine's, so the axis ends at the newest sample.
    let newest = usage.nodes.iter().filter_map(|series| series.samples.last()?.timestamp);
    let Some(end) = newest.map(|at| at.seconds).max() else { return no_samples() };
    let axis = TimeAxis { range: query.range, end };

    if !query.service.is_empty() {
        let id = cluster.service(&query.service).map(|service| &service.id);
        return match usage.services.iter().find(|series| Some(&series.id) == id) {
            Some(series) => chart_row(cluster, "", series, false, axis),
            None => no_samples(),
        };
    }
    if !query.node.is_empty() {
        return match usage.nodes.iter().find(|series| series.id == query.node) {
            Some(series) => chart_row(cluster, "", series, true, axis),
            None => no_samples(),
        };
    }

    let nodes = cluster.sorted_nodes();
    usage.nodes.retain(|series| nodes.iter().any(|node| node.id == series.id));
    usage.nodes.sort_by_key(|series| nodes.iter().position(|node| node.id == series.id));

    usage.services.retain(|series| cluster.services.contains_key(&series.id));
    usage.services.sort_by_key(|series| std::cmp::Reverse(latest_cpu_usage(series)));
    usage.services.truncate(MAX_CHARTED_SERVICES);

    html! {
        h2 { "Nodes" }
        @for series in &usage.nodes {
            (chart_row(cluster, cluster.hostname(&series.id), series, true, axis))
        }
        @if !usage.services.is_empty() { h2 { "Services" } }
        @for series in &usage.services {
            @let name = cluster.services.get(&series.id).map_or("", Service::spec_name);
            (chart_row(cluster, name, series, false, axis))
        }
    }
}

fn latest_cpu_usage(series: &UsageSeries) -> u64 {
    series.samples.last().map_or(0, |sample| sample.nano_cpus)
}

fn no_samples() -> Markup {
    html! {
        p.muted {
            "No samples yet. Nodes report the usage of running tasks every few seconds, and the \
             history restarts when the leader changes."
        }
    }
}

/// Renders a row of small charts for one node or service.
fn chart_row(
    cluster: &ClusterState,
    name: &str,
    series: &UsageSeries,
    is_node: bool,
    axis: TimeAxis,
) -> Markup {
    let node = if is_node { cluster.nodes.get(&series.id) } else { None };
    let capacity = node.and_then(|node| node.description.as_ref()?.resources.clone());
    let capacity = capacity.unwrap_or_default();
    let cpus = capacity.nano_cpus.unsigned_abs();
    let memory = capacity.memory_bytes.unsigned_abs();
    let disk = series.samples.last().map_or(0, |sample| sample.disk_total);

    let chart = |title, unit, capacity: u64, value: fn(&UsageSample) -> u64| {
        Chart { title, unit, capacity, value }.render(&series.samples, axis)
    };
    html! {
        div.chart-row.titled[!name.is_empty()] {
            @if !name.is_empty() { h3 { (name) } }
            (chart("CPU", Unit::Cpus, cpus, |sample| sample.nano_cpus))
            (chart("Memory", Unit::Bytes, memory, |sample| sample.memory_bytes))
            (chart("Received", Unit::Rate, 0, |sample| sample.rx_rate))
            (chart("Sent", Unit::Rate, 0, |sample| sample.tx_rate))
            @if is_node { (chart("Disk", Unit::Bytes, disk, |sample| sample.disk_bytes)) }
        }
    }
}
