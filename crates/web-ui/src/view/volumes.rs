//! Volume list, for the whole cluster and for one service.

use maud::{Html, html};
use swarm_api::{Standby, Volume, VolumeOperation, VolumePhase};
use swarm_client::engine::api_path;
use swarm_client::volume::{describe_progress, describe_result, percent_done, retry_reason};
use swarm_rpc::VolumeSummary;

use super::PageContent;
use super::format::{format_size, time_element};
use crate::cluster::ClusterState;

/// Renders the named volumes of all nodes.
pub fn render(cluster: &ClusterState) -> PageContent {
    let mut content = PageContent::new("volumes");
    if cluster.volume_summaries.is_empty() {
        let hint = "swarmctl service create --name db --mount source=db,target=/data redis";
        let text = "No named volumes yet. Create a service that mounts one:";
        content.add("no-volumes", html! { div.empty #no-volumes { p { (text) } pre { (hint) } } });
        return content;
    }

    let rows: Vec<Html> =
        cluster.volume_summaries.iter().map(|summary| row(cluster, summary)).collect();
    content.add_list("volumes", html! { section #volumes { (table(&rows)) } }, &rows);
    content
}

/// Renders the volumes of a service. Returns `None` if it has none.
pub fn service_section(cluster: &ClusterState, service: &str) -> Option<Html> {
    let summaries = cluster.volume_summaries.iter();
    let summaries = summaries.filter(|summary| summary.services.iter().any(|name| name == service));
    let rows: Vec<Html> = summaries.map(|summary| row(cluster, summary)).collect();
    (!rows.is_empty()).then(|| html! { section.panel #volumes { h2 { "Volumes" } (table(&rows)) } })
}

fn table(rows: &[Html]) -> Html {
    html! {
        table.objects {
            thead { tr {
                th { "Volume" } th { "Node" } th.num { "Size" } th { "Used by" } th { "Status" }
                th { "Last backup" } th { "Consistency" }
            } }
            tbody { @for row in rows { (row) } }
        }
    }
}

fn row(cluster: &ClusterState, summary: &VolumeSummary) -> Html {
    // The watched object is more recent than the polled one.
    let volume =
        summary.volume.as_ref().map(|polled| cluster.volumes.get(&polled.id).unwrap_or(polled));
    let backup = volume.and_then(|volume| volume.backup.as_ref()?.last.as_ref());
    let id = match volume {
        Some(volume) => format!("volume-{}", volume.id),
        None => format!("volume-{}-{}", summary.node_id, summary.name),
    };

    html! {
        tr #(id) {
            th scope="row" {
                a href=(api_path(&["volume", &summary.name], &[])) { (summary.name) }
                @if !matches!(summary.driver.as_str(), "" | "local") {
                    " " span.muted { (summary.driver) }
                }
            }
            td {
                @if cluster.nodes.contains_key(&summary.node_id) {
                    a href={ "/node/" (summary.node_id) } { (summary.hostname) }
                } @else { (summary.hostname) }
            }
            td.num data-label="Size" { (format_size(summary.size_bytes)) }
            td { @for name in &summary.services { a href={ "/service/" (name) } { (name) } " " } }
            td { (status(cluster, summary, volume)) }
            td.timestamp data-label="Last backup" {
                (time_element(backup.and_then(|backup| backup.created_at.as_ref())))
            }
            td {
                @if let Some(backup) = backup { (backup.consistency().name()) }
                @if volume.is_some_and(|volume| volume.has_unverified_dump()) { " (not verified)" }
            }
        }
    }
}

/// Renders the availability of a volume, its operation in progress and its problems.
pub fn status(cluster: &ClusterState, summary: &VolumeSummary, volume: Option<&Volume>) -> Html {
    let Some(volume) = volume else { return html! { span.muted { "unmanaged" } } };
    // Failed backups and verifications are among the backup problems.
    let failure = volume
        .history
        .last()
        .filter(|last| last.phase() == VolumePhase::Failed && last.kind().creates_generation());

    html! {
        @if !summary.unavailable_reason.is_empty() {
            div { b.danger { "unavailable" } " " span.reason { (summary.unavailable_reason) } }
        } @else if volume.operation.is_none() {
            div { "available" }
        }
        @if let Some(operation) = &volume.operation {
            (operation_progress(cluster, operation))
        } @else if let Some(operation) = failure {
            div.warning { (describe_result(&summary.name, operation)) }
        }
        @for problem in &summary.backup_problems { div.warning { (problem) } }
        @if let Some(standby) = &volume.standby { (standby_status(standby, summary)) }
    }
}

/// Renders the node and the time of the standby copy, which bounds what a failover would lose.
fn standby_status(standby: &Standby, summary: &VolumeSummary) -> Html {
    html! {
        @if let Some(captured_at) = &standby.captured_at {
            div { "standby on " (standby.hostname) " from " (time_element(Some(captured_at))) }
        } @else {
            div { "no complete standby copy" }
        }
        @if !summary.standby_problem.is_empty() { div.warning { (summary.standby_problem) } }
    }
}

fn operation_progress(cluster: &ClusterState, operation: &VolumeOperation) -> Html {
    let retry_reason = retry_reason(operation);
    html! {
        div {
            progress max="100" value=[percent_done(operation)] aria-label="Progress" {}
            " " (describe_progress(operation))
            @if operation.kind().creates_generation() {
                " to " (cluster.hostname(&operation.node_id))
            }
            @if !operation.reason.is_empty() { " " span.muted { (operation.reason) } }
            @if !retry_reason.is_empty() { " " span.reason { "retrying: " (retry_reason) } }
        }
    }
}
