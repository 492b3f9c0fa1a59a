//! `swarmctl notification create`.

use anyhow::{Context, Result};
use clap::Args;
use swarm_api::{EmailSettings, EventType, NotificationFormat, WebhookEndpoint};
use swarm_rpc::CreateNotificationTargetRequest;

use crate::client::{Client, call};
use crate::input::{read_secret, read_text};
use crate::output;

#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Send only these groups of problems: deploy-failed, rollback, backup-failed, standby-outdated,
    /// volume-failed-over, node-down, job-failed, auto-update-failed, certificate-failed or
    /// critical-vulnerability (default: all problems)
    #[arg(long, value_name = "EVENT", value_delimiter = ',', value_parser = parse_event)]
    event: Vec<EventType>,
    /// Format of the messages: json, slack, discord, teams, text or email. With heartbeat, the URL
    /// is requested every minute instead (default: email with --to, or else json)
    #[arg(long, value_name = "PAYLOAD", value_parser = parse_payload)]
    payload: Option<NotificationFormat>,
    /// Recipient of the emails (repeatable)
    #[arg(long, value_name = "ADDRESS", requires = "from")]
    to: Vec<String>,
    /// Sender of the emails
    #[arg(long, value_name = "ADDRESS", requires = "to")]
    from: Option<String>,
    /// Sign in to the mail server with this name
    #[arg(long, value_name = "LOGIN", requires_all = ["to", "smtp_password_file"])]
    smtp_user: Option<String>,
    /// Read the password of --smtp-user from a file, or from stdin with "-"
    #[arg(long, value_name = "FILE", requires = "smtp_user")]
    smtp_password_file: Option<String>,
    /// Sign requests with the HMAC key in a file, or on stdin with "-"
    #[arg(long, value_name = "FILE")]
    secret_file: Option<String>,
    /// Trust the certificates in a PEM file for the receiver
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
    /// Name of the target
    #[arg(value_name = "NAME")]
    name: String,
    /// HTTP or HTTPS URL, or "-" to read a URL that contains a token from stdin. For email,
    /// smtp://HOST:PORT with STARTTLS, or smtps://HOST:PORT
    #[arg(value_name = "URL")]
    url: String,
}

impl CreateFlags {
    /// Creates the target and prints its name.
    pub async fn run(self, client: &Client) -> Result<()> {
        let url = if self.url == "-" { read_secret(Some("-")).await? } else { self.url };
        let signing_secret = read_secret(self.secret_file.as_deref()).await?;
        let ca_pem = match &self.ca_file {
            Some(file) => read_text(file).await?,
            None => String::new(),
        };

        let password = read_secret(self.smtp_password_file.as_deref()).await?;
        let user = self.smtp_user.unwrap_or_default();
        let to = self.to;
        let email = self.from.map(|from| EmailSettings { from, to, user, password });
        let default_format =
            if email.is_some() { NotificationFormat::Email } else { NotificationFormat::Json };

        let request = CreateNotificationTargetRequest {
            name: self.name.clone(),
            endpoint: Some(WebhookEndpoint { url, signing_secret, ca_pem, email }),
            format: self.payload.unwrap_or(default_format).into(),
            events: self.event.into_iter().map(Into::into).collect(),
        };
        call!(client, create_notification_target, request)?;
        Ok(output::line(self.name)?)
    }
}

fn parse_event(text: &str) -> Result<EventType> {
    let all = EventType::GROUPS.map(|(group, _)| group);
    all.into_iter()
        .find(|event| event.name() == text)
        .with_context(|| format!("expected one of {}", all.map(EventType::name).join(", ")))
}

fn parse_payload(text: &str) -> Result<NotificationFormat> {
    let all = NotificationFormat::ALL;
    all.into_iter().find(|format| format.name() == text).with_context(|| {
        format!("expected one of {}", all.map(NotificationFormat::name).join(", "))
    })
}
