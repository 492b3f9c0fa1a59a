//! Parts of pages that are asked for by themselves: what the copy of the cluster does not have, or not everybody may see.

use std::time::Duration;

use maud::{Markup, html};
use serde::Deserialize;
use swarm_api::{
    GetServiceRequest, GetUsageRequest, GetUsageResponse, ListDeedsRequest, ServiceSpec,
    UsageSample, UsageSeries, time,
};
use swarm_client::{CallError, Client, ask};
use swarm_docker_json::attachment::Networks;
use swarm_docker_json::history::versions as versions_of;
use swarm_docker_json::words::without_digest;

use crate::cluster::Cluster;
use crate::mirror::{Mirror, is_never_told};
use crate::plot::{Curve, Unit};
use crate::view::words;

/// Deeds that are shown.
const DEEDS: usize = 100;
/// How far back deeds are shown.
const DEEDS_SINCE: Duration = Duration::from_secs(24 * 60 * 60);
/// How far back curves go.
const CURVES_SINCE: Duration = Duration::from_secs(3 * 60 * 60);
/// Services with curves of their own, those that use most.
const BUSIEST: usize = 24;

/// Who did what, the newest first.
pub async fn audit(client: &Client) -> Result<Markup, CallError> {
    let since = std::time::SystemTime::now() - DEEDS_SINCE;
    let request = ListDeedsRequest { since: Some(time::timestamp(since)), ..Default::default() };
    let mut deeds = match client.audit().list_deeds(request).await {
        Ok(answer) => answer.into_inner().deeds,
        Err(status) if is_never_told(status.code()) => {
            return Ok(html! { p.soft { "Only admins see who did what." } });
        }
        Err(status) => return Err(client.explain(status).await),
    };
    deeds.reverse();
    deeds.truncate(DEEDS);
    Ok(html! {
        @if deeds.is_empty() { p.soft { "Nobody has changed anything in the last 24 hours." } }
        @else {
            table {
                thead { tr {
                    th { "When" } th { "Who" } th { "Did" } th { "To" } th { "Outcome" }
                } }
                tbody { @for deed in &deeds {
                    tr {
                        td.when { (words::time(deed.at.as_ref())) }
                        td title=(deed.from) { (deed.user) }
                        td {
                            (deed.action.replace('_', " "))
                            @if deed.times > 1 { " ×" (deed.times) }
                        }
                        td { (deed.object) @if !deed.node.is_empty() { " on " (deed.node) } }
                        td.bad[deed.outcome != "done"] { (deed.outcome) }
                    }
                } }
            }
        }
    })
}

/// The versions of a service, with a way back to each.
pub async fn versions(client: &Client, name: String) -> Result<Markup, CallError> {
    let request = GetServiceRequest { service: name.clone() };
    let service = ask!(client, get_service, request)?.service.unwrap_or_default();
    let versions = versions_of(&service);
    Ok(html! {
        table data-of=(name) {
            thead { tr {
                th.num { "Version" } th { "Since" } th { "Image" } th { "Changed" } td {}
            } }
            tbody { @for (at, version) in versions.iter().enumerate() {
                tr {
                    td.num { (version.number) }
                    td.when { (words::time(version.since.as_ref())) }
                    td.image { (image(version.spec)) }
                    td { (version.changed.join(", ")) }
                    td { @if at == 0 { span.soft { "present" } } @else {
                        button type="button" data-ask="rollback" data-value=(version.number) {
                            "Go back to it…"
                        }
                    } }
                }
            } }
        }
    })
}

/// The spec of a service, as `service inspect` shows it. It is requested as the user, so the managers redact it for that role.
pub async fn settings(client: &Client, mirror: &Mirror, name: String) -> Result<Markup, CallError> {
    let request = GetServiceRequest { service: name };
    let service = ask!(client, get_service, request)?.service.unwrap_or_default();
    let networks: Vec<_> = mirror.read().networks.values().cloned().collect();
    let inspect = swarm_docker_json::service::service(&service, &Networks::new(&networks));
    let spec = serde_json::to_string_pretty(&inspect["Spec"]).unwrap_or_default();
    Ok(html! { pre tabindex="0" aria-label="Settings" { (spec) } })
}

fn image(spec: &ServiceSpec) -> String {
    without_digest(spec.container().map_or("", |container| &container.image))
}

/// Whose use is asked for. Neither: all nodes and the busiest services.
#[derive(Debug, Default, Deserialize)]
pub struct Used {
    #[serde(default)]
    service: String,
    #[serde(default)]
    node: String,
}

/// Curves of what nodes and services use.
pub async fn usage(client: &Client, mirror: &Mirror, of: &Used) -> Result<Markup, CallError> {
    let request = GetUsageRequest { back: Some(time::to_proto(CURVES_SINCE)), tasks: false };
    let answer = match client.usage().get_usage(request).await {
        Ok(answer) => answer.into_inner(),
        Err(status) if is_never_told(status.code()) => {
            return Ok(html! { p.soft { "These managers do not tell what is used." } });
        }
        Err(status) => return Err(client.explain(status).await),
    };
    Ok(curves(&mirror.read(), answer, of))
}

fn curves(cluster: &Cluster, mut told: GetUsageResponse, of: &Used) -> Markup {
    let service = cluster.service(&of.service).map(|service| service.id.clone());
    if let Some(id) = &service {
        told.services.retain(|series| series.id == *id);
        return html! { @for series in &told.services { (plots(cluster, "", series, false)) } };
    }
    if !of.node.is_empty() {
        told.nodes.retain(|series| series.id == of.node);
        return html! { @for series in &told.nodes { (plots(cluster, "", series, true)) } };
    }
    let order: Vec<&str> =
        cluster.nodes_in_order().into_iter().map(|node| node.id.as_str()).collect();
    let place = |id: &str| order.iter().position(|known| *known == id);
    told.nodes.retain(|series| place(&series.id).is_some());
    told.nodes.sort_by_key(|series| place(&series.id));
    let busy = |series: &UsageSeries| series.samples.last().map_or(0, |sample| sample.nano_cpus);
    told.services.retain(|series| cluster.services.contains_key(&series.id));
    told.services.sort_by_key(|series| std::cmp::Reverse(busy(series)));
    told.services.truncate(BUSIEST);
    let name = |id: &str| cluster.services.get(id).map_or("", |service| service.spec_name());
    html! {
        h2 { "Nodes" }
        @for series in &told.nodes { (plots(cluster, cluster.host(&series.id), series, true)) }
        @if !told.services.is_empty() { h2 { "Services" } }
        @for series in &told.services { (plots(cluster, name(&series.id), series, false)) }
    }
}

/// A row of small curves of the same time.
fn plots(cluster: &Cluster, name: &str, series: &UsageSeries, is_node: bool) -> Markup {
    let of_node = cluster.nodes.get(&series.id).filter(|_| is_node);
    let has = of_node.and_then(|node| node.description.as_ref()?.resources.clone());
    let has = has.unwrap_or_default();
    let (cpus, memory) = (has.nano_cpus.unsigned_abs(), has.memory_bytes.unsigned_abs());
    let disk = series.samples.last().map_or(0, |sample| sample.disk_total);
    let curve = |title, unit, most: u64, value: fn(&UsageSample) -> u64| {
        Curve { title, unit, most, value }.draw(&series.samples)
    };
    html! {
        div.plots.named[!name.is_empty()] {
            @if !name.is_empty() { h3 { (name) } }
            (curve("CPU", Unit::Cpus, cpus, |sample| sample.nano_cpus))
            (curve("Memory", Unit::Bytes, memory, |sample| sample.memory_bytes))
            (curve("Received", Unit::Rate, 0, |sample| sample.received_rate))
            (curve("Sent", Unit::Rate, 0, |sample| sample.sent_rate))
            @if is_node { (curve("Disk", Unit::Bytes, disk, |sample| sample.disk_bytes)) }
        }
    }
}
