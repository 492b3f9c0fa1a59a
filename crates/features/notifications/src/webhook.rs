//! Sends notifications as HTTP requests, in the formats of docs/how-to/notifications.md. Names and
//! causes can contain any text, so every format keeps them from becoming markup or mentions.

use std::time::Duration;

use aws_lc_rs::hmac;
use serde_json::{Value, json};
use swarm_api::text::sanitize::truncate_middle;
use swarm_api::{Notification, NotificationFormat, WebhookEndpoint};
use swarm_docker_types::time::rfc3339;
use swarm_http_client::header::CONTENT_TYPE;
use swarm_http_client::{Client, Options, StatusCode, Tls};

use crate::SendError;

/// Maximum duration of one request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Statuses that are caused by the content of a notification. Any other failure may end, so it is
/// retried.
const PERMANENT_STATUSES: [StatusCode; 3] =
    [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY];
/// Discord rejects a message of more than 2,000 characters, including the code fence.
const MAX_DISCORD_LEN: usize = 1_900;

/// The bodies with which Healthchecks answers a ping that it ignores, with status 200, and their
/// meaning: <https://healthchecks.io/docs/http_api/>.
const IGNORED_PINGS: [(&str, &str); 2] = [
    ("OK (not found)", "the receiver has no check with this URL"),
    ("OK (rate limited)", "the receiver has ignored the request because of its rate limit"),
];
/// Maximum size of a body that is compared with [`IGNORED_PINGS`], in bytes.
const MAX_PING_REPLY_SIZE: u64 = 64;

/// Makes one request to the URL of `endpoint`.
pub(crate) async fn send(
    endpoint: &WebhookEndpoint,
    format: NotificationFormat,
    notification: &Notification,
    cluster_id: &str,
) -> Result<(), SendError> {
    let options = Options { tls: Tls::trusting(endpoint.ca_pem.clone()), ..Options::default() };
    let client = Client::new(&endpoint.url, options).map_err(SendError::unavailable)?;

    // Healthchecks accepts any method, but version 1 of Uptime Kuma only GET.
    let request = if format == NotificationFormat::Heartbeat {
        client.get(&endpoint.url)
    } else {
        let (content_type, body) = render(format, notification, cluster_id);
        let mut request = client
            .post(&endpoint.url)
            .header(CONTENT_TYPE, content_type)
            .header("x-swarm-event", notification.event().name())
            .header("x-swarm-delivery", &notification.id);
        if !endpoint.signing_secret.is_empty() {
            request =
                request.header("x-swarm-signature-256", sign(&endpoint.signing_secret, &body));
        }
        request.body(body)
    };

    let response = request.timeout(TIMEOUT).send().await.map_err(SendError::unavailable)?;
    let status = response.status();
    if format == NotificationFormat::Heartbeat {
        let body = response.bytes(MAX_PING_REPLY_SIZE).await.unwrap_or_default();
        for (reply, meaning) in IGNORED_PINGS {
            if body == reply.as_bytes() {
                return Err(SendError::unavailable(meaning));
            }
        }
    }
    if status.is_success() {
        return Ok(());
    }

    let message = format!("the receiver responded with {status}");
    if PERMANENT_STATUSES.contains(&status) {
        Err(SendError::Rejected(message))
    } else {
        Err(SendError::Unavailable(message))
    }
}

/// Returns the content type and body of a request.
fn render(
    format: NotificationFormat,
    notification: &Notification,
    cluster_id: &str,
) -> (&'static str, Vec<u8>) {
    let text = notification.text();
    let body = match format {
        NotificationFormat::Text | NotificationFormat::Email | NotificationFormat::Heartbeat => {
            return ("text/plain; charset=utf-8", text.into_bytes());
        }
        NotificationFormat::Slack => slack(&text),
        NotificationFormat::Discord => discord(&text),
        NotificationFormat::Teams => teams(&text),
        NotificationFormat::Json => json!({
            "id": notification.id,
            "event": notification.event().name(),
            "code": notification.code,
            "time": rfc3339(notification.created_at.as_ref()),
            "cluster": cluster_id,
            "kind": notification.kind,
            "name": notification.name,
            "stack": notification.stack,
            "node": notification.node,
            "message": notification.message,
            "remedy": notification.remedy,
            "text": text,
        }),
    };
    ("application/json", body.to_string().into_bytes())
}

/// Slack interprets angle brackets as links and mentions even without its markup.
fn slack(text: &str) -> Value {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    json!({ "text": text, "mrkdwn": false })
}

/// Discord has no switch for its markup, but shows a code block as it is.
fn discord(text: &str) -> Value {
    let mut text = text.replace('`', "'");
    truncate_middle(&mut text, MAX_DISCORD_LEN);
    json!({ "content": format!("```\n{text}\n```"), "allowed_mentions": { "parse": [] } })
}

/// The webhooks of Teams' Workflows take an Adaptive Card. A `TextRun`, unlike a `TextBlock`, has no
/// Markdown: <https://learn.microsoft.com/en-us/adaptive-cards/schema-explorer/text-run>.
fn teams(text: &str) -> Value {
    let block = |line: &str| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": line }] });
    let body: Vec<Value> = text.lines().map(block).collect();
    json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": { "type": "AdaptiveCard", "version": "1.2", "body": body },
        }],
    })
}

/// Returns the signature of a body in the format of GitHub's `X-Hub-Signature-256`.
fn sign(secret: &str, body: &[u8]) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    format!("sha256={}", hex::encode(hmac::sign(&key, body)))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    const MARKUP: &str = "<!here> @everyone ```[a](https://example.com)";

    fn body(format: NotificationFormat, message: &str) -> Value {
        let notification = Notification {
            kind: "service".into(),
            name: "web".into(),
            message: message.into(),
            remedy: "act".into(),
            ..Notification::default()
        };
        serde_json::from_slice(&render(format, &notification, "c").1).unwrap()
    }

    /// Sends a heartbeat to a server that responds with status 200 and `text`.
    async fn heartbeat(text: &str) -> Result<(), SendError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/check", listener.local_addr().unwrap());
        let reply = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{text}", text.len());
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut lines = BufReader::new(&mut stream).lines();
            while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
            stream.write_all(reply.as_bytes()).await.unwrap();
        });

        let endpoint = WebhookEndpoint { url, ..WebhookEndpoint::default() };
        send(&endpoint, NotificationFormat::Heartbeat, &Notification::default(), "c").await
    }

    #[tokio::test]
    async fn heartbeat_fails_for_an_unknown_check() {
        assert!(heartbeat("OK").await.is_ok());
        assert!(heartbeat(&"x".repeat(100)).await.is_ok());
        assert!(heartbeat("OK (not found)").await.is_err());
        assert!(heartbeat("OK (rate limited)").await.is_err());
    }

    #[test]
    fn signature_matches_rfc_4231() {
        let expected = "sha256=5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        assert_eq!(sign("Jefe", b"what do ya want for nothing?"), expected);
    }

    #[test]
    fn chat_formats_keep_text_as_text() {
        let slack = body(NotificationFormat::Slack, "<!here>");
        assert_eq!(
            slack,
            json!({"text": "service web: &lt;!here&gt;\nRemedy: act", "mrkdwn": false})
        );

        let discord = body(NotificationFormat::Discord, MARKUP);
        assert_eq!(discord["allowed_mentions"], json!({"parse": []}));
        assert_eq!(discord["content"].as_str().unwrap().matches("```").count(), 2);

        let teams = body(NotificationFormat::Teams, MARKUP);
        let blocks = &teams["attachments"][0]["content"]["body"];
        let run = json!({"type": "TextRun", "text": format!("service web: {MARKUP}")});
        assert_eq!(blocks[0]["inlines"], json!([run]));
        assert_eq!(blocks[1]["inlines"][0]["text"], "Remedy: act");
    }

    #[test]
    fn long_message_fits_discord() {
        let discord = body(NotificationFormat::Discord, &"x".repeat(3_000));
        let content = discord["content"].as_str().unwrap();
        assert!(content.len() <= 2_000 && content.contains("Remedy: act"));
    }
}
