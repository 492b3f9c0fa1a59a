//! The charts of nodes and services, from the history of the managers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Html, html};
use serde::Deserialize;
use swarm_api::{DeployOutcome, Service};
use swarm_client::{CallError, Client, call};
use swarm_docker_types::history::versions;
use swarm_rpc::{
    GetServiceRequest, GetUsageHistoryResponse, GetUsageRequest, HistorySample, HistorySeries,
};

use super::history::start_note;
use crate::cache::ClusterCache;
use crate::cluster::ClusterState;
use crate::plot::{Chart, Mark, Range, TimeAxis, Unit, end_of};

/// Maximum number of services to chart, ranked by CPU usage.
const MAX_CHARTED_SERVICES: usize = 24;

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

/// Renders the charts that `query` selects.
pub async fn render(
    client: &Client,
    cache: &ClusterCache,
    query: &UsageQuery,
) -> Result<Html, CallError> {
    if !query.service.is_empty() {
        return service_panel(client, &query.service, query.range).await;
    }

    // The usage page has no event stream that would keep the cache synchronized.
    let _subscriber = cache.subscribe_when_ready().await;
    let mut ids = vec![query.node.clone()];
    if query.node.is_empty() {
        ids = cache.read().sorted_nodes().iter().map(|node| node.id.clone()).collect();
        ids.extend(busiest_services(client).await?);
    }

    let Some((history, axis)) = fetch(client, &ids, query.range).await? else {
        return Ok(no_samples());
    };
    let cluster = cache.read();
    Ok(html! {
        (start_note(history.complete_since.filter(|since| since.seconds > axis.start())))
        @if query.node.is_empty() { (overview(&cluster, &history.series, axis)) } @else {
            @for series in &history.series { div.chart-row { (node_charts(&cluster, series, axis)) } }
        }
    })
}

async fn busiest_services(client: &Client) -> Result<Vec<String>, CallError> {
    let mut services = match client.usage().get_usage(GetUsageRequest::default()).await {
        Ok(response) => response.into_inner().services,
        Err(status) => return Err(client.classify_error(status).await),
    };

    services.sort_by_key(|series| Reverse(series.samples.last().map(|usage| usage.nano_cpus)));
    Ok(services.into_iter().take(MAX_CHARTED_SERVICES).map(|series| series.id).collect())
}

/// Returns the series of `ids` with their axis, or `None` if they have no samples.
async fn fetch(
    client: &Client,
    ids: &[String],
    range: Range,
) -> Result<Option<(GetUsageHistoryResponse, TimeAxis)>, CallError> {
    let window = Duration::from_secs(range.seconds().unsigned_abs());
    let history = client.usage_history(ids, window).await?;

    // The managers' clock may differ from this machine's.
    let axis = TimeAxis { range, end: history.now.map_or(0, |now| now.seconds) };
    let has_samples = history.series.iter().any(|series| !series.samples.is_empty());
    Ok(has_samples.then_some((history, axis)))
}

fn no_samples() -> Html {
    html! { p.muted { "No samples in this period. The managers record one every ten seconds." } }
}

fn overview(cluster: &ClusterState, all: &[HistorySeries], axis: TimeAxis) -> Html {
    let nodes = all.iter().filter(|series| cluster.nodes.contains_key(&series.id));
    let services: Vec<_> =
        all.iter().filter_map(|series| Some((cluster.services.get(&series.id)?, series))).collect();

    html! {
        h2 { "Nodes" }
        @for series in nodes {
            div.chart-row.titled {
                h3 { (cluster.hostname(&series.id)) }
                (node_charts(cluster, series, axis))
            }
        }
        @if !services.is_empty() { h2 { "Services" } }
        @for (service, series) in &services {
            div.chart-row.titled {
                h3 { (service.spec_name()) }
                @for chart in resource_charts() { (chart.render(&series.samples, &[], axis)) }
            }
        }
    }
}

/// Returns the charts of CPU, memory, received and sent bytes.
fn resource_charts() -> [Chart; 4] {
    [
        Chart::new("CPU", Unit::Cpus, |sample| Some(sample.usage?.nano_cpus)),
        Chart::new("Memory", Unit::Bytes, |sample| Some(sample.usage?.memory_bytes)),
        Chart::new("Received", Unit::Rate, |sample| Some(sample.usage?.rx_rate)),
        Chart::new("Sent", Unit::Rate, |sample| Some(sample.usage?.tx_rate)),
    ]
}

fn node_charts(cluster: &ClusterState, series: &HistorySeries, axis: TimeAxis) -> Html {
    let node = cluster.nodes.get(&series.id);
    let capacity = node.and_then(|node| node.description.as_ref()?.resources.clone());
    let capacity = capacity.unwrap_or_default();

    let [mut cpu, mut memory, received, sent] = resource_charts();
    let mut disk = Chart::new("Disk", Unit::Bytes, |sample| Some(sample.usage?.disk_bytes));
    cpu.capacity = capacity.nano_cpus.unsigned_abs();
    memory.capacity = capacity.memory_bytes.unsigned_abs();
    disk.capacity = series.samples.last().and_then(|s| s.usage).map_or(0, |u| u.disk_total);

    let charts = [cpu, memory, received, sent, disk];
    html! { @for chart in &charts { (chart.render(&series.samples, &[], axis)) } }
}

async fn service_panel(client: &Client, name: &str, range: Range) -> Result<Html, CallError> {
    let response = call!(client, get_service, GetServiceRequest { service: name.to_owned() })?;
    let service = response.service.unwrap_or_default();
    let ids = std::slice::from_ref(&service.id);
    let Some((mut history, axis)) = fetch(client, ids, range).await? else {
        return Ok(no_samples());
    };

    let samples = history.series.pop().unwrap_or_default().samples;
    let mut marks = deployments(&service, response.outcome.as_ref(), &samples);
    marks.retain(|mark| (axis.start()..=axis.end).contains(&mark.at));
    let has_traffic = samples.iter().any(|sample| sample.requests_per_second.is_some());

    Ok(html! {
        (start_note(history.complete_since.filter(|since| since.seconds > axis.start())))
        div.chart-row.service-charts {
            @if has_traffic {
                @for chart in traffic_charts() { (chart.render(&samples, &marks, axis)) }
            }
            @for chart in task_charts() { (chart.render(&samples, &marks, axis)) }
        }
        p.hint {
            "Vertical lines mark deployments, and are red if they have failed. A dashed horizontal \
             line is the memory limit."
            @if !has_traffic { " Requests, errors and latency are measured on HTTP routes." }
        }
    })
}

fn traffic_charts() -> [Chart; 3] {
    [
        Chart::new("Requests", Unit::Requests, |sample| scale(sample.requests_per_second, 1e3)),
        Chart::new("Errors", Unit::Requests, |sample| scale(sample.errors_per_second, 1e3)),
        Chart::new("Latency (p95)", Unit::Microseconds, |sample| {
            scale(sample.latency_seconds, 1e6)
        }),
    ]
}

fn scale(value: Option<f32>, factor: f32) -> Option<u64> {
    value.map(|value| (value * factor).round() as u64)
}

/// Returns the charts of every service. The memory limit applies to each task, so it is compared
/// with the largest one instead of the total.
fn task_charts() -> [Chart; 6] {
    let restarts = Chart::new("Restarts", Unit::Count, |sample| Some(sample.restarts.into()));
    let mut largest = Chart::new("Memory per task", Unit::Bytes, |sample| sample.task_memory_bytes);
    largest.limit = Some(|sample| sample.task_memory_limit);

    let [cpu, mut memory, received, sent] = resource_charts();
    memory.title = "Total memory";
    [restarts, largest, memory, cpu, received, sent]
}

/// Returns the deployments in the order of time. The service has the exact times and the results of
/// its last versions, and the samples show when the earlier ones were deployed.
fn deployments(
    service: &Service,
    current: Option<&DeployOutcome>,
    samples: &[HistorySample],
) -> Vec<Mark> {
    let mut times = BTreeMap::new();
    for (before, after) in samples.iter().zip(samples.iter().skip(1)) {
        if before.version != after.version {
            times.insert(after.version, end_of(after));
        }
    }

    let mut failed = Vec::new();
    for version in versions(service) {
        if let Some(since) = version.active_since {
            times.insert(version.number, since.seconds);
        }
        let outcome = service.outcome_of(version.number, current);
        if outcome.is_some_and(|outcome| outcome.result().is_failure()) {
            failed.push(version.number);
        }
    }

    let mark =
        |(version, at): (u64, i64)| Mark { at, version, has_failed: failed.contains(&version) };
    let mut marks: Vec<Mark> = times.into_iter().map(mark).collect();
    marks.sort_by_key(|mark| mark.at);
    marks
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;
    use swarm_api::{DeployResult, Revision, ServiceSpec};

    use super::*;

    #[test]
    fn marks_versions_that_the_service_no_longer_has() {
        let at = |seconds| Some(Timestamp { seconds, nanos: 0 });
        let spec = Some(ServiceSpec::default());
        let failed = Revision {
            number: 3,
            spec: spec.clone(),
            replaced_at: at(35),
            outcome: Some(DeployOutcome::new(DeployResult::RolledBack)),
            ..Revision::default()
        };
        let service = Service { spec, history: vec![failed], ..Service::default() };
        let samples = [(10, 1), (20, 2), (30, 3), (40, 4)].map(|(seconds, version)| {
            HistorySample { timestamp: at(seconds), version, ..HistorySample::default() }
        });

        let marks = deployments(&service, None, &samples);
        let marks: Vec<_> = marks.iter().map(|m| (m.version, m.at, m.has_failed)).collect();
        assert_eq!(marks, [(2, 20, false), (3, 30, true), (4, 35, false)]);
    }
}
