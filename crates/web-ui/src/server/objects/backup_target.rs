//! Adds, edits and removes backup targets, so that backups need no command line.

use axum::extract::{Form, Query};
use maud::{Html, html};
use serde::Deserialize;
use swarm_api::{BackupCredentials, BackupTarget};
use swarm_client::call;
use swarm_client::engine::api_path;
use swarm_client::volume::REPOSITORY_TIMEOUT;
use swarm_rpc::{RemoveBackupTargetRequest, SetBackupTargetRequest};

use super::context::{Context, Target};
use super::control::{ConfirmButton, FormButton, checkbox, field, optional_field, required_field};
use crate::permissions::Permissions;
use crate::server::error::HttpError;

/// Explains how to get the first target.
pub fn introduction(permissions: &Permissions) -> Html {
    html! {
        div.empty {
            h2 { "Backups are not set up" }
            p { "Backups of volumes are encrypted and stored in a target: an S3 bucket or a directory." }
            @if permissions.is_admin() { (create_button("primary")) }
            @else { p { "Ask an admin to add a target." } }
        }
    }
}

/// Renders the button that adds a target. `class` is that of [`FormButton`].
pub fn create_button(class: &str) -> Html {
    let password_hint = "Encrypts the backups. Keep a copy outside the cluster: if the cluster is \
                         lost, nothing can be restored without the password.";
    let password =
        html! { input type="password" name="password" required autocomplete="new-password"; };

    let url = "/backups/targets/create".to_owned();
    FormButton { verb: "Add target", title: "Add a backup target", url, class }.render(&html! {
        p { "The first target also receives snapshots of the cluster's stacks and secrets." }
        (required_field("Name", "name", ""))
        (field("Password", password_hint, &password))
        (storage_fields(&BackupTarget::default(), ""))
    })
}

/// Renders the buttons that edit and remove a target.
pub fn controls(target: &BackupTarget) -> Html {
    let name = &target.name;
    let title = format!("Edit backup target {name}");
    let url = "/backups/targets/update".to_owned();
    let edit = FormButton { verb: "Edit", title: &title, url, class: "" }.render(&html! {
        p { "Existing backups are not copied to a new location." }
        input type="hidden" name="name" value=(name);
        (storage_fields(target, "If empty, it stays as it is."))
        (setting("Upload snapshots of the stacks and secrets", "cluster_snapshots", target.cluster_snapshots))
    });

    let object = format!("backup target {name}");
    let url = api_path(&["backups", "targets", "remove"], &[("name", name.as_str())]);
    let consequence = "The backups stay where they are, but the cluster forgets the password. \
                       Without your own copy of it, they can never be restored.";
    html! { (edit) (ConfirmButton::remove(&object, url, consequence).render()) }
}

/// Renders the fields that locate a target and give access to it.
fn storage_fields(target: &BackupTarget, key_hint: &str) -> Html {
    let location_hint =
        "s3:HOST/BUCKET, or a directory that all nodes mount, such as /mnt/backups.";
    let location = html! { input name="url" value=(target.url) required spellcheck="false"; };
    let region = html! { input name="region" value=(target.region) spellcheck="false"; };
    let secret_key = html! { input type="password" name="secret_key" autocomplete="new-password"; };

    html! {
        (field("Location", location_hint, &location))
        (setting("Allow a directory on a node's own disk (--local)", "is_local", target.is_local))
        (checkbox("Allow a bucket without versioning (--allow-unversioned)", "allow_unversioned"))
        (field("S3 region", "If empty, us-east-1.", &region))
        (optional_field("S3 access key ID", "access_key_id", key_hint))
        (field("S3 secret access key", key_hint, &secret_key))
    }
}

/// Renders a checkbox with the stored value of a setting.
fn setting(label: &str, name: &str, is_on: bool) -> Html {
    html! { label { input type="checkbox" name=(name) value="true" checked[is_on]; " " (label) } }
}

/// Form data of a target.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct TargetForm {
    name: String,
    url: String,
    is_local: bool,
    allow_unversioned: bool,
    cluster_snapshots: bool,
    password: String,
    region: String,
    access_key_id: String,
    secret_key: String,
}

/// Adds a target, after the managers have checked it.
pub async fn create(context: Context, Form(form): Form<TargetForm>) -> Result<String, HttpError> {
    let message = format!("Added backup target {}", form.name);
    store(&context, request(form, BackupTarget::default())).await?;
    Ok(message)
}

/// Changes the settings in the form, and keeps the others.
pub async fn update(context: Context, Form(form): Form<TargetForm>) -> Result<String, HttpError> {
    let message = format!("Updated backup target {}", form.name);
    // The managers reject a name that does not exist.
    let mut targets = super::backup::targets(&context).await?.into_iter();
    let stored = targets.find(|target| target.name == form.name).unwrap_or_default();

    store(&context, SetBackupTargetRequest { update: true, ..request(form, stored) }).await?;
    Ok(message)
}

/// Returns the request that applies the form to `base`.
fn request(form: TargetForm, base: BackupTarget) -> SetBackupTargetRequest {
    let TargetForm { name, url, is_local, cluster_snapshots, region, .. } = form;
    SetBackupTargetRequest {
        target: Some(BackupTarget { name, url, region, is_local, cluster_snapshots, ..base }),
        credentials: Some(BackupCredentials {
            password: form.password,
            access_key_id: form.access_key_id,
            secret_access_key: form.secret_key,
        }),
        allow_unversioned: form.allow_unversioned,
        ..SetBackupTargetRequest::default()
    }
}

async fn store(context: &Context, request: SetBackupTargetRequest) -> Result<(), HttpError> {
    let reader = context.client.clone().with_attempt_timeout(REPOSITORY_TIMEOUT);
    call!(reader, set_backup_target, request)?;
    Ok(())
}

/// Removes a target. Its backups stay in its storage.
pub async fn remove(context: Context, Query(target): Query<Target>) -> Result<String, HttpError> {
    let message = format!("Removed backup target {}", target.name);
    call!(context.client, remove_backup_target, RemoveBackupTargetRequest { name: target.name })?;
    Ok(message)
}
