//! Sends notifications as HTTP requests, in the formats of docs/how-to/notifications.md.

use std::time::Duration;

use aws_lc_rs::hmac;
use futures::future::BoxFuture;
use serde::Serialize;
use swarm_api::{Notification, NotificationFormat, NotificationTarget};
use swarm_docker_types::time::rfc3339;
use swarm_http_client::header::CONTENT_TYPE;
use swarm_http_client::{Client, Options, StatusCode, Tls};

use crate::{SendError, WebhookSender};

/// Maximum duration of one request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Statuses that are caused by the content of a notification. Any other failure may end, so it is
/// retried.
const PERMANENT_STATUSES: [StatusCode; 3] =
    [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY];

/// Implementation of [`WebhookSender`]. Notifications are rare, so it keeps no connections.
pub struct HttpSender {
    /// Identifies the cluster in notifications of the JSON format.
    pub cluster_id: String,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Body<'a> {
    Json {
        id: &'a str,
        event: &'a str,
        time: String,
        cluster: &'a str,
        kind: &'a str,
        name: &'a str,
        stack: &'a str,
        message: &'a str,
        text: String,
    },
    Slack {
        text: String,
    },
    Discord {
        content: String,
        allowed_mentions: AllowedMentions,
    },
}

/// The kinds of mentions that Discord acts on. Task errors can contain any text, so none are
/// allowed.
#[derive(Serialize)]
struct AllowedMentions {
    parse: [&'static str; 0],
}

impl HttpSender {
    /// Returns the content type and body of a request.
    fn render(
        &self,
        format: NotificationFormat,
        notification: &Notification,
    ) -> serde_json::Result<(&'static str, Vec<u8>)> {
        let text = notification.summary();
        let body = match format {
            NotificationFormat::Text => {
                return Ok(("text/plain; charset=utf-8", text.into_bytes()));
            }
            // Slack interprets angle brackets as links and mentions.
            NotificationFormat::Slack => Body::Slack {
                text: text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
            },
            NotificationFormat::Discord => {
                Body::Discord { content: text, allowed_mentions: AllowedMentions { parse: [] } }
            }
            NotificationFormat::Json => Body::Json {
                id: &notification.id,
                event: notification.event().name(),
                time: rfc3339(notification.created_at.as_ref()),
                cluster: &self.cluster_id,
                kind: &notification.kind,
                name: &notification.name,
                stack: &notification.stack,
                message: &notification.message,
                text,
            },
        };
        Ok(("application/json", serde_json::to_vec(&body)?))
    }
}

impl WebhookSender for HttpSender {
    fn send<'a>(
        &'a self,
        target: &'a NotificationTarget,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move {
            let endpoint = target.endpoint.clone().unwrap_or_default();
            let rendered = self.render(target.format(), notification);
            let (content_type, body) =
                rendered.map_err(|error| SendError::Rejected(error.to_string()))?;

            let options = Options { tls: Tls::trusting(endpoint.ca_pem), ..Options::default() };
            let client = Client::new(&endpoint.url, options).map_err(unavailable)?;
            let mut request = client
                .post(&endpoint.url)
                .timeout(TIMEOUT)
                .header(CONTENT_TYPE, content_type)
                .header("x-swarm-event", notification.event().name())
                .header("x-swarm-delivery", &notification.id);
            if !endpoint.signing_secret.is_empty() {
                request =
                    request.header("x-swarm-signature-256", sign(&endpoint.signing_secret, &body));
            }

            let status = request.body(body).send().await.map_err(unavailable)?.status();
            if status.is_success() {
                return Ok(());
            }

            let message = format!("the receiver responded with {status}");
            if PERMANENT_STATUSES.contains(&status) {
                Err(SendError::Rejected(message))
            } else {
                Err(SendError::Unavailable(message))
            }
        })
    }
}

/// Returns the signature of a body in the format of GitHub's `X-Hub-Signature-256`.
fn sign(secret: &str, body: &[u8]) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    format!("sha256={}", hex::encode(hmac::sign(&key, body)))
}

fn unavailable(error: swarm_http_client::Error) -> SendError {
    SendError::Unavailable(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_matches_rfc_4231() {
        let expected = "sha256=5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        assert_eq!(sign("Jefe", b"what do ya want for nothing?"), expected);
    }

    #[test]
    fn chat_formats_disable_mentions() {
        let (kind, name, message) = ("service".into(), "web".into(), "<!here> @everyone".into());
        let notification = Notification { kind, name, message, ..Notification::default() };
        let sender = HttpSender { cluster_id: String::new() };
        let render =
            |format| String::from_utf8(sender.render(format, &notification).unwrap().1).unwrap();
        assert_eq!(
            render(NotificationFormat::Slack),
            r#"{"text":"service web: &lt;!here&gt; @everyone"}"#
        );
        assert!(
            render(NotificationFormat::Discord).ends_with(r#""allowed_mentions":{"parse":[]}}"#)
        );
    }
}
