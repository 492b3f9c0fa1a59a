//! Backups: the targets, the backup status of each volume, and the backups of one volume.

use axum::extract::{Form, Path};
use futures::future::join_all;
use maud::{Html, html};
use serde::Deserialize;
use swarm_api::{Backup, BackupTarget, id};
use swarm_client::volume::{REPOSITORY_TIMEOUT, describe_progress};
use swarm_client::{CallError, Client, call};
use swarm_rpc::{
    BackupVolumeRequest, GetClusterRequest, ListBackupsRequest, ListVolumesRequest,
    RestoreVolumeRequest, VolumeSummary,
};

use super::backup_target;
use super::context::{Context, Panel};
use super::control::{FormButton, checkbox, field, may_access_volume, optional_field};
use super::table::{ACTIONS, ago, link, section, table, text};
use crate::permissions::Permissions;
use crate::server::error::HttpError;
use crate::server::fragment_response;
use crate::view::format::{format_size, time_element};

/// Returns the backup targets, sorted by name.
pub async fn targets(context: &Context) -> Result<Vec<BackupTarget>, HttpError> {
    let cluster = call!(context.client, get_cluster, GetClusterRequest {})?.cluster;
    Ok(cluster.unwrap_or_default().backup_targets)
}

/// Renders the backup status of the managed volumes, and the targets.
pub async fn overview(context: Context) -> Panel {
    let targets = targets(&context).await?;
    if targets.is_empty() {
        return Ok(fragment_response(backup_target::introduction(&context.permissions)));
    }

    let mut volumes = call!(context.client, list_volumes, ListVolumesRequest::default())?.volumes;
    volumes.retain(|summary| summary.volume.is_some());

    let cluster = context.cluster();
    let rows = volumes.iter().map(|summary| {
        let may_access = may_access_volume(&context.permissions, &cluster, &summary.name);
        volume_row(summary, if may_access { &targets } else { &[] })
    });
    let headers = ["Volume", "Status", "Last backup", "Size", "Target", "Next backup", ACTIONS];
    Ok(fragment_response(html! {
        @if volumes.is_empty() {
            div.empty {
                h2 { "No backups yet" }
                p { "Open a " a href="/volumes" { "volume" } " and select " b { "Back up now" } "." }
            }
        } @else { (table(headers, rows)) }
        (section("Targets", &table(
            ["Target", "Location", "Last cluster snapshot", ACTIONS],
            targets.iter().map(|target| target_row(target, &context.permissions)),
        )))
        @if context.permissions.is_admin() { div.actions { (backup_target::create_button("")) } }
        @if context.permissions.may_operate() {
            (section("Removed volumes", &html! {
                form.actions data-open="/volume/" {
                    input name="name" required aria-label="Volume name" placeholder="Volume name";
                    button { "Find backups" }
                }
            }))
        }
    }))
}

fn volume_row(summary: &VolumeSummary, targets: &[BackupTarget]) -> [Html; 7] {
    let volume = summary.volume.clone().unwrap_or_default();
    let has_unverified_dump = volume.has_unverified_dump();
    let status = volume.backup.unwrap_or_default();
    let last = status.last.as_ref();
    let state = html! {
        @if let Some(operation) = &volume.operation {
            span.info { (describe_progress(operation)) }
        } @else if !summary.backup_problems.is_empty() {
            span.danger { (summary.backup_problems.join("; ")) }
        } @else if has_unverified_dump {
            span.info { "dump not verified" }
        } @else if last.is_some() { span.success { "backed up" } }
        @else { span.warning { "never backed up" } }
    };

    [
        link("volume", &summary.name),
        state,
        ago(last.and_then(|backup| backup.created_at.as_ref())),
        text(&last.map(|backup| format_size(backup.size_bytes)).unwrap_or_default()),
        text(&status.target),
        time_element(status.next_backup_at.as_ref()),
        html! { @if volume.operation.is_none() { (create_button(summary, targets)) } },
    ]
}

fn target_row(target: &BackupTarget, permissions: &Permissions) -> [Html; 4] {
    let snapshot = html! {
        (ago(target.last_snapshot.as_ref().and_then(|backup| backup.created_at.as_ref())))
        @if !target.snapshot_error.is_empty() { " " span.reason { (target.snapshot_error) } }
    };
    let controls = html! { @if permissions.is_admin() { (backup_target::controls(target)) } };
    [text(&target.name), text(&target.url), snapshot, controls]
}

/// Renders the button that backs up a volume, if the volume is available and there is a target.
pub fn create_button(summary: &VolumeSummary, targets: &[BackupTarget]) -> Html {
    if targets.is_empty() || !summary.unavailable_reason.is_empty() {
        return html! {};
    }

    let last_target =
        summary.volume.as_ref().and_then(|volume| Some(&volume.backup.as_ref()?.target));
    let select = html! {
        select name="target" {
            @for target in targets {
                option selected[last_target == Some(&target.name)] { (target.name) }
            }
        }
    };

    let title = format!("Back up volume {}", summary.name);
    let url = "/backups/create".to_owned();
    FormButton { verb: "Back up now", title: &title, url, class: "" }.render(&html! {
        p {
            "The volume's tasks are briefly stopped or paused, unless the volume has a dump command."
        }
        input type="hidden" name="volume" value=(summary.name);
        (field("Target", "", &select))
    })
}

/// Renders the backups of a volume in each target, newest first. The volume does not have to exist.
pub async fn list(context: Context, Path(name): Path<String>) -> Panel {
    if !may_access_volume(&context.permissions, &context.cluster(), &name) {
        // An empty panel would be shown as loading.
        return Ok(fragment_response(html! { span {} }));
    }

    let targets = targets(&context).await?;
    let reader = context.client.clone().with_attempt_timeout(REPOSITORY_TIMEOUT);
    let mut requests = Vec::new();
    for target in &targets {
        requests.push(read_backups(&reader, &name, &target.name));
    }
    let lists = join_all(requests).await;

    let request = ListVolumesRequest { name: name.clone(), cursor: None };
    let summaries = call!(context.client, list_volumes, request)?.volumes;
    let is_unavailable = summaries.iter().any(|summary| !summary.unavailable_reason.is_empty());

    Ok(fragment_response(html! {
        @for (target, backups) in targets.iter().zip(&lists) {
            (section(&format!("Backups in {}", target.name), &match backups {
                Ok(backups) => backup_table(&name, &target.name, backups, is_unavailable),
                Err(error) => html! { p.notice.warning { (error.to_string()) } },
            }))
        }
    }))
}

async fn read_backups(
    client: &Client,
    volume: &str,
    target: &str,
) -> Result<Vec<Backup>, CallError> {
    let request = ListBackupsRequest {
        volume: volume.to_owned(),
        target: target.to_owned(),
        node: String::new(),
    };
    Ok(call!(client, list_backups, request)?.backups)
}

fn backup_table(volume: &str, target: &str, backups: &[Backup], is_unavailable: bool) -> Html {
    if backups.is_empty() {
        return html! { p.muted { "No backups yet." } };
    }

    let rows = backups.iter().rev().map(|backup| {
        [
            text(id::short(&backup.id)),
            ago(backup.created_at.as_ref()),
            text(&format_size(backup.size_bytes)),
            text(backup.consistency().name()),
            text(&backup.hostname),
            restore_button(volume, target, backup, is_unavailable),
        ]
    });
    let headers = ["Backup", "Created", "Size", "Consistency", "Node", ACTIONS];
    table(headers, rows)
}

fn restore_button(volume: &str, target: &str, backup: &Backup, is_unavailable: bool) -> Html {
    let title = format!("Restore backup {}", id::short(&backup.id));
    let url = "/backups/restore".to_owned();
    FormButton { verb: "Restore", title: &title, url, class: "danger" }.render(&html! {
        p {
            "The data of " b { (volume) } " will be replaced with its state of "
            (ago(backup.created_at.as_ref())) ", and its tasks will restart."
        }
        input type="hidden" name="volume" value=(volume);
        input type="hidden" name="target" value=(target);
        input type="hidden" name="backup" value=(backup.id);
        (optional_field("New volume", "to", "Optional. Restores into a new volume instead."))
        @if is_unavailable {
            (checkbox("The volume's node is turned off (--node-is-off)", "node_is_off"))
        }
    })
}

/// Form data of a backup or restore.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct BackupForm {
    volume: String,
    target: String,
    /// ID of the backup to restore.
    backup: String,
    /// Name of the volume to create from the backup.
    to: String,
    node_is_off: bool,
}

/// Starts a backup.
pub async fn create(context: Context, Form(form): Form<BackupForm>) -> Result<String, HttpError> {
    let BackupForm { volume, target, .. } = form;
    let request = BackupVolumeRequest { volume: volume.clone(), target, ..Default::default() };
    call!(context.client, backup_volume, request)?;
    Ok(format!("Backing up {volume}"))
}

/// Starts a restore. Another volume than the backup's is only created, and never replaced.
pub async fn restore(context: Context, Form(form): Form<BackupForm>) -> Result<String, HttpError> {
    let BackupForm { volume, target, backup: backup_id, to, node_is_off } = form;
    let to = to.trim().to_owned();
    let message = format!("Restoring {}", if to.is_empty() { &volume } else { &to });
    // The user has confirmed the replacement in the dialog.
    let force = to.is_empty();
    let request = RestoreVolumeRequest {
        volume,
        target,
        to,
        backup_id,
        force,
        node_is_off,
        ..Default::default()
    };

    let reader = context.client.clone().with_attempt_timeout(REPOSITORY_TIMEOUT);
    call!(reader, restore_volume, request)?;
    Ok(message)
}
