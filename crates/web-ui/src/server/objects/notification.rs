//! Notification targets and their delivery status. The managers allow these requests only for
//! admins.

use axum::extract::{Form, Query};
use maud::{Html, html};
use serde::Deserialize;
use swarm_api::object::Stored;
use swarm_api::{EmailSettings, NotificationFormat, NotificationTarget, WebhookEndpoint};
use swarm_client::call;
use swarm_rpc::{
    CreateNotificationTargetRequest, ListNotificationTargetsRequest,
    RemoveNotificationTargetRequest, TestNotificationTargetRequest,
};

use super::context::{Context, Panel, Target};
use super::control::{
    ConfirmButton, FormButton, action_url, field, optional_field, required_field,
};
use super::table::{ACTIONS, ago, empty, table, text};
use crate::server::error::HttpError;
use crate::server::fragment_response;

/// Renders the targets.
pub async fn list(context: Context) -> Panel {
    if !context.permissions.is_admin() {
        let notice = html! { div.empty { p { "Only admins can view notification targets." } } };
        return Ok(fragment_response(notice));
    }

    let request = ListNotificationTargetsRequest {};
    let targets = call!(context.client, list_notification_targets, request)?.targets;
    let headers = ["Target", "Receiver", "Events", "Status", "Last delivery", ACTIONS];
    let command = "swarmctl notification create ops https://example.com/hook";
    Ok(fragment_response(html! {
        div.actions { (webhook_button()) (email_button()) (heartbeat_button()) }
        @if targets.is_empty() { (empty("No notification targets yet. To create one:", command)) }
        @else { (table(headers, targets.iter().map(row))) }
    }))
}

fn row(target: &NotificationTarget) -> [Html; 6] {
    let object = format!("target {}", target.name());
    let test_url = action_url(["notifications", "test"], &target.id, "");
    let remove_url = action_url(["notifications", "remove"], &target.id, "");

    let test = ConfirmButton {
        verb: "Test",
        is_destructive: false,
        ..ConfirmButton::remove(&object, test_url, "Sends a test notification.")
    };
    let remove = ConfirmButton::remove(&object, remove_url, "Undelivered notifications are lost.");

    [
        text(target.name()),
        text(&target.origin),
        text(&target.event_names().join(", ")),
        html! {
            (target.delivered) " delivered, " (target.pending.len()) " pending"
            @if target.dropped > 0 { ", " (target.dropped) " dropped" }
            @if !target.error.is_empty() { br; span.danger { (target.error) } }
        },
        ago(target.last_delivered_at.as_ref()),
        html! { (test.render()) (remove.render()) },
    ]
}

fn create_button(verb: &str, title: &str, class: &str, fields: &Html) -> Html {
    let url = "/notifications/create".to_owned();
    FormButton { verb, title, url, class }
        .render(&html! { (required_field("Name", "name", "")) (fields) })
}

fn webhook_button() -> Html {
    use NotificationFormat::{Discord, Json, Slack, Teams, Text};
    let formats = html! {
        select name="format" {
            @for format in [Json, Slack, Discord, Teams, Text] {
                option value=(i32::from(format)) { (format.name()) }
            }
        }
    };

    let fields = html! {
        (required_field("Webhook URL", "url", "Receives all problems. Only its host is shown later."))
        (field("Payload", "", &formats))
        (optional_field("Signing secret", "secret", "Optional. Key of the HMAC-SHA256 signature."))
    };
    create_button("Add webhook", "Send problems to a webhook", "primary", &fields)
}

fn email_button() -> Html {
    let server =
        "Such as smtp://mail.example.com for STARTTLS on port 587, or smtps://… for port 465.";
    let password = html! { input type="password" name="password" autocomplete="new-password"; };
    let fields = html! {
        input type="hidden" name="format" value=(i32::from(NotificationFormat::Email));
        (required_field("Recipients", "to", "Separate addresses with commas."))
        (required_field("Sender", "from", ""))
        (required_field("Mail server", "url", server))
        (optional_field("User", "user", "Optional."))
        (field("Password", "", &password))
    };
    create_button("Add email", "Send problems by email", "", &fields)
}

fn heartbeat_button() -> Html {
    let hint =
        "Requested every minute, so that Healthchecks or Uptime Kuma notices a dead cluster.";
    let fields = html! {
        input type="hidden" name="format" value=(i32::from(NotificationFormat::Heartbeat));
        (required_field("Heartbeat URL", "url", hint))
    };
    create_button("Add heartbeat", "Request a heartbeat URL", "", &fields)
}

/// Form data of a new target.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct CreateForm {
    name: String,
    url: String,
    format: i32,
    secret: String,
    from: String,
    to: String,
    user: String,
    password: String,
}

/// Creates a target.
pub async fn create(context: Context, Form(form): Form<CreateForm>) -> Result<String, HttpError> {
    let CreateForm { name, url, format, secret: signing_secret, from, to, user, password } = form;
    let to = to.split(',').map(str::trim).filter(|to| !to.is_empty()).map(str::to_owned).collect();
    let is_email = format == i32::from(NotificationFormat::Email);
    let email = is_email.then_some(EmailSettings { from, to, user, password });

    let url = url.trim().to_owned();
    let endpoint = Some(WebhookEndpoint { url, signing_secret, ca_pem: String::new(), email });
    let request = CreateNotificationTargetRequest { name, endpoint, format, events: Vec::new() };
    call!(context.client, create_notification_target, request)?;
    Ok("Added the target. Use Test to check that a message arrives".to_owned())
}

/// Sends a test notification.
pub async fn test(context: Context, Query(target): Query<Target>) -> Result<String, HttpError> {
    let request = TestNotificationTargetRequest { target: target.name };
    call!(context.client, test_notification_target, request)?;
    Ok("The receiver accepted the test notification".to_owned())
}

/// Removes a target.
pub async fn remove(context: Context, Query(target): Query<Target>) -> Result<String, HttpError> {
    let request = RemoveNotificationTargetRequest { target: target.name };
    call!(context.client, remove_notification_target, request)?;
    Ok("Removed the target".to_owned())
}
