//! Adds a backup target, so that the first backup needs no command line.

use axum::extract::Form;
use maud::{Html, html};
use serde::Deserialize;
use swarm_api::{BackupCredentials, BackupTarget};
use swarm_client::call;
use swarm_client::volume::REPOSITORY_TIMEOUT;
use swarm_rpc::SetBackupTargetRequest;

use super::context::Context;
use super::control::{FormButton, checkbox, field, optional_field, required_field};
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
    let location_hint =
        "s3:HOST/BUCKET, or a directory that all nodes mount, such as /mnt/backups.";
    let password_hint = "Encrypts the backups. Keep a copy outside the cluster: if the cluster is \
                         lost, nothing can be restored without the password.";
    let password =
        html! { input type="password" name="password" required autocomplete="new-password"; };
    let secret_key = html! { input type="password" name="secret_key" autocomplete="new-password"; };

    let url = "/backups/targets/create".to_owned();
    FormButton { verb: "Add target", title: "Add a backup target", url, class }.render(&html! {
        (required_field("Name", "name", ""))
        (required_field("Location", "url", location_hint))
        (checkbox("Allow a directory on a node's own disk", "is_local"))
        (field("Password", password_hint, &password))
        (optional_field("S3 region", "region", "If empty, us-east-1."))
        (optional_field("S3 access key ID", "access_key_id", ""))
        (field("S3 secret access key", "", &secret_key))
    })
}

/// Form data of a new target.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct TargetForm {
    name: String,
    url: String,
    is_local: bool,
    password: String,
    region: String,
    access_key_id: String,
    secret_key: String,
}

/// Adds a target, after the managers have checked that they can read it.
pub async fn create(context: Context, Form(form): Form<TargetForm>) -> Result<String, HttpError> {
    let TargetForm { name, url, is_local, password, region, access_key_id, secret_key } = form;
    let message = format!("Added backup target {name}");
    let request = SetBackupTargetRequest {
        target: Some(BackupTarget { name, url, region, is_local, ..BackupTarget::default() }),
        credentials: Some(BackupCredentials {
            password,
            access_key_id,
            secret_access_key: secret_key,
        }),
        ..SetBackupTargetRequest::default()
    };

    let reader = context.client.clone().with_attempt_timeout(REPOSITORY_TIMEOUT);
    call!(reader, set_backup_target, request)?;
    Ok(message)
}
