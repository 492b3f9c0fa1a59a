//! Volume page: the copies of a volume, its recent operations, and moves. The list of volumes is a
//! live view.

use axum::extract::{Form, Path, Query};
use maud::{Html, html};
use swarm_api::{BackupTarget, Volume, VolumeOperationKind, VolumePhase};
use swarm_client::call;
use swarm_client::engine::{Engine, api_path};
use swarm_client::volume::phase_name;
use swarm_rpc::{
    CancelVolumeOperationRequest, ListVolumesRequest, MoveVolumeRequest, RemoveVolumeRequest,
    VolumeSummary,
};

use super::context::{ACTION_TIMEOUT, Context, Panel, Target};
use super::control::{
    ConfirmButton, FormButton, action_url, field, may_access_volume, owning_stack,
};
use super::table::{
    ago, empty, link, missing, node_link, properties, section, table, text, used_by,
};
use super::{backup, backup_target};
use crate::cluster::{ClusterState, stack_name};
use crate::server::error::HttpError;
use crate::server::fragment_response;
use crate::view::format::{format_size, time_element};
use crate::view::volumes::status;

/// Renders each volume with this name. Unmanaged volumes of different nodes can have the same name.
pub async fn details(context: Context, Path(name): Path<String>) -> Panel {
    let request = ListVolumesRequest { name: name.clone(), cursor: None };
    let summaries = call!(context.client, list_volumes, request)?.volumes;
    let targets = backup::targets(&context).await?;

    let cluster = context.cluster();
    Ok(fragment_response(html! {
        @if summaries.is_empty() { (missing("volume", &name)) }
        @for summary in &summaries {
            div.overview { (controls(&context, &cluster, summary, &summaries, &targets)) }
        }
        @if targets.is_empty() { (backup_target::introduction(&context.permissions)) }
        @else { (backups_panel(&name, summaries.iter().find(|summary| summary.volume.is_some()))) }
        @for volume in summaries.iter().flat_map(|summary| &summary.volume) {
            (history(&cluster, volume))
        }
    }))
}

/// Renders the volumes that the services of a stack use or that are named after the stack, and
/// the unused volumes that were restored from them, each with its backups.
pub async fn of_stack(context: Context, Path(stack): Path<String>) -> Panel {
    let summaries = call!(context.client, list_volumes, ListVolumesRequest::default())?.volumes;
    let targets = backup::targets(&context).await?;

    let cluster = context.cluster();
    let is_in_stack = |name: &String| cluster.service(name).map(stack_name) == Some(&stack);
    let mut own: Vec<&VolumeSummary> = summaries.iter().collect();
    own.retain(|summary| {
        summary.services.iter().any(is_in_stack)
            || owning_stack(&context.permissions, &cluster, &summary.name) == Some(&stack)
    });
    let copies: Vec<&VolumeSummary> =
        summaries.iter().filter(|s| is_unused_copy(s, &own)).collect();
    own.extend(copies);

    let hint = "This stack has no volumes. To keep the data of a service, add a named volume:";
    let example = "services:\n  db:\n    volumes: [data:/var/lib/mysql]\nvolumes:\n  data:";
    Ok(fragment_response(html! {
        @if own.is_empty() { (empty(hint, example)) }
        @else if targets.is_empty() { (backup_target::introduction(&context.permissions)) }
        @for summary in own {
            section.panel #{ "volume-" (summary.node_id) "-" (summary.name) } {
                h2 { (link("volume", &summary.name)) }
                div.overview { (controls(&context, &cluster, summary, &summaries, &targets)) }
                @if !targets.is_empty() { (backups_panel(&summary.name, Some(summary))) }
            }
        }
    }))
}

/// Returns whether `summary` is a further volume without users, into which a backup of one of the
/// `sources` is or was restored.
fn is_unused_copy(summary: &VolumeSummary, sources: &[&VolumeSummary]) -> bool {
    let is_source = |name: &str| sources.iter().any(|source| source.name == name);
    let mut operations =
        summary.volume.iter().flat_map(|volume| volume.operation.iter().chain(&volume.history));

    summary.services.is_empty()
        && !is_source(&summary.name)
        && operations.any(|operation| is_source(&operation.source_volume))
}

/// Renders the panel that lists the backups of a volume. Listing reads the repositories, so the
/// panel is reloaded only when its URL changes, which is after a new backup or a change of the
/// volume's availability.
fn backups_panel(name: &str, summary: Option<&VolumeSummary>) -> Html {
    let volume = summary.and_then(|summary| summary.volume.as_ref());
    let is_available = summary.is_none_or(|summary| summary.unavailable_reason.is_empty());
    let last = volume.and_then(|volume| volume.backup.as_ref()?.last.as_ref());
    let query = [
        ("last", last.map_or("", |backup| &backup.id)),
        ("available", if is_available { "1" } else { "0" }),
    ];
    let url = api_path(&["panel", "backups", "volume", name], &query);
    html! { div.object-panel.backups #{ "backups-" (name) } data-once data-load=(url) {} }
}

/// Renders the state and the buttons of `summary`, which is one of `summaries`.
fn controls(
    context: &Context,
    cluster: &ClusterState,
    summary: &VolumeSummary,
    summaries: &[VolumeSummary],
    targets: &[BackupTarget],
) -> Html {
    let may_access = may_access_volume(&context.permissions, cluster, &summary.name);
    // A move or a backup turns the only copy of a local volume into a managed volume.
    let is_only_copy = summaries.iter().filter(|other| other.name == summary.name).count() == 1;
    let is_manageable = summary.volume.is_some() || (is_only_copy && summary.driver == "local");

    html! {
        (overview(cluster, summary))
        div.actions {
            @if may_access && is_manageable && is_idle(summary) {
                (backup::create_button(summary, targets))
                (move_button(cluster, summary))
            }
            @if may_access && !is_idle(summary) { (cancel_button(&summary.name)) }
            @if context.permissions.is_admin() || (may_access && summary.volume.is_some()) {
                (remove_button(summary))
            }
        }
    }
}

fn is_idle(summary: &VolumeSummary) -> bool {
    summary.volume.as_ref().is_none_or(|volume| volume.operation.is_none())
}

fn overview(cluster: &ClusterState, summary: &VolumeSummary) -> Html {
    let volume = summary.volume.as_ref();
    let backup = volume.and_then(|volume| volume.backup.clone()).unwrap_or_default();
    let last = backup.last.unwrap_or_default();
    let restore = volume.iter().flat_map(|volume| &volume.history).rfind(|operation| {
        operation.kind() == VolumeOperationKind::Restore
            && operation.phase() == VolumePhase::Succeeded
    });
    let services: Vec<Html> = summary.services.iter().map(|name| link("service", name)).collect();
    let node = match cluster.nodes.get(&summary.node_id) {
        Some(node) => node_link(node),
        None => text(&summary.hostname),
    };

    html! {
        div.status-line { (status(cluster, summary, volume)) }
        (properties([
            ("Node", node),
            ("Size", text(&format_size(summary.size_bytes))),
            ("Driver", text(&summary.driver)),
            ("Services", used_by(&services)),
            ("Last backup", ago(last.created_at.as_ref())),
            ("Restored", ago(restore.and_then(|restore| restore.phase_changed_at.as_ref()))),
            ("Schedule", text(&backup.schedule)),
            ("Next backup", time_element(backup.next_backup_at.as_ref())),
            ("Verified", ago(backup.verified_at.as_ref())),
        ]))
    }
}

fn history(cluster: &ClusterState, volume: &Volume) -> Html {
    if volume.history.is_empty() {
        return html! {};
    }

    let rows = volume.history.iter().rev().map(|operation| {
        let phase = operation.phase();
        [
            text(operation.kind().noun()),
            html! { span.danger[phase == VolumePhase::Failed] { (phase_name(phase)) } },
            text(cluster.hostname(&operation.node_id)),
            ago(operation.phase_changed_at.as_ref()),
            html! { (operation.reason) @if !operation.error.is_empty() { " " (operation.error) } },
        ]
    });
    let headers = ["Operation", "Result", "Node", "Ended", "Details"];
    section("Recent operations", &table(headers, rows))
}

fn move_button(cluster: &ClusterState, summary: &VolumeSummary) -> Html {
    let mut nodes = cluster.sorted_nodes();
    nodes.retain(|node| node.is_available() && node.id != summary.node_id);
    if nodes.is_empty() || !summary.unavailable_reason.is_empty() {
        return html! {};
    }

    let title = format!("Move volume {}", summary.name);
    let select = html! {
        select name="node" { @for node in nodes { option value=(node.id) { (node.hostname()) } } }
    };
    let url = "/volumes/move".to_owned();
    FormButton { verb: "Move", title: &title, url, class: "" }.render(&html! {
        p { "The data is copied while the tasks run. They stop briefly and start on the new node." }
        input type="hidden" name="name" value=(summary.name);
        (field("Destination", "", &select))
    })
}

fn cancel_button(name: &str) -> Html {
    let button = ConfirmButton {
        verb: "Stop",
        object: &format!("the operation on volume {name}"),
        url: action_url(["volumes", "cancel"], name, ""),
        consequence: "The operation will be canceled. The volume keeps its node and its data.",
        is_destructive: false,
        next: None,
    };
    button.render()
}

fn remove_button(summary: &VolumeSummary) -> Html {
    if !summary.services.is_empty() || !is_idle(summary) {
        return html! {};
    }

    let node_id = if summary.volume.is_some() { "" } else { &summary.node_id };
    let name = summary.volume.as_ref().map_or(&summary.name, |volume| &volume.id);
    let object = format!("volume {} on {}", summary.name, summary.hostname);
    let url = action_url(["volumes", "remove"], name, node_id);
    let consequence = "The data will be deleted permanently. Backups are retained.";
    let button = ConfirmButton::remove(&object, url, consequence);
    ConfirmButton { next: Some("/volumes"), ..button }.render()
}

/// Starts a move to another node.
pub async fn move_to(context: Context, Form(target): Form<Target>) -> Result<String, HttpError> {
    let Target { name, node } = target;
    let request = MoveVolumeRequest { volume: name.clone(), node, bandwidth_limit: 0 };
    call!(context.client, move_volume, request)?;
    Ok(format!("Moving {name}"))
}

/// Cancels the operation in progress.
pub async fn cancel(context: Context, Query(target): Query<Target>) -> Result<String, HttpError> {
    let request = CancelVolumeOperationRequest { volume: target.name };
    call!(context.client, cancel_volume_operation, request)?;
    Ok("Canceled the operation".to_owned())
}

/// Removes a managed volume, or an unmanaged volume if a node is specified.
pub async fn remove(context: Context, Query(target): Query<Target>) -> Result<String, HttpError> {
    let name = target.name.as_str();
    if target.node.is_empty() {
        let request = RemoveVolumeRequest { volume: name.to_owned(), purge: false };
        call!(context.client, remove_volume, request)?;
    } else {
        let request = |engine: Engine| async move { engine.remove_volume(name, false).await };
        context.query_node(&target.node, ACTION_TIMEOUT, request).await?;
    }
    Ok("Removed the volume".to_owned())
}
