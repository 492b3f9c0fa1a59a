//! `GET /containers/{id}/attach/ws`: attaches over a WebSocket. Output is sent in binary messages,
//! without stream headers.

use std::future::pending;

use axum::Extension;
use axum::extract::State;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::http::header::{HOST, ORIGIN};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncWriteExt, duplex, split};
use tokio_util::io::ReaderStream;
use tokio_util::sync::CancellationToken;

use super::session::Session;
use super::{AttachOptions, Sources, open_sources};
use crate::api::Api;
use crate::error::{Error, Result};
use crate::logs::LogFormat;
use crate::query::Query;
use crate::route::Path;
use crate::routes::containers::find;
use crate::version::Version;

/// Maximum size of a message from the client in bytes.
const MAX_MESSAGE_SIZE: usize = 1 << 20;
/// Size of the buffers between the WebSocket and the session in bytes.
const BUFFER_SIZE: usize = 32 << 10;

/// Attaches to a container's standard streams.
pub async fn attach(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response> {
    let container = find(&api, &id)?;
    let upgrade = upgrade.map_err(|rejection| Error::invalid(rejection.body_text()))?;
    // A browser presents its client certificate on behalf of any site, and does not apply CORS to
    // WebSockets.
    if api.user().is_some() && is_cross_origin(&headers) {
        let message = "cross-origin WebSocket requests are not allowed";
        return Err(Error::new(StatusCode::FORBIDDEN, message));
    }

    let mut options = AttachOptions::parse(&query, &container, LogFormat::new(true, version))?;
    if version < Version::new(1, 42) {
        options.stdin = container.spec().stdin;
        options.stdout = true;
        options.stderr = true;
    }

    let sources = open_sources(&api, &container, &query, &options).await?;

    let session = Session { api, container, options };
    let account = swarm_budget::current();
    let upgrade = upgrade.max_message_size(MAX_MESSAGE_SIZE).max_frame_size(MAX_MESSAGE_SIZE);
    Ok(upgrade.read_buffer_size(BUFFER_SIZE).on_upgrade(|socket| async move {
        match account {
            Some(account) => drop(account.run(relay(socket, session, sources)).await),
            None => relay(socket, session, sources).await,
        }
    }))
}

fn is_cross_origin(headers: &HeaderMap) -> bool {
    let Some(origin) = headers.get(ORIGIN) else { return false };
    let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    origin.is_none_or(|(_, authority)| Some(authority) != host)
}

/// Runs the session, and converts between its byte streams and WebSocket messages.
async fn relay(socket: WebSocket, session: Session, sources: Sources) {
    let (session_end, relay_end) = duplex(BUFFER_SIZE);
    let (reader, mut writer) = split(relay_end);
    let (mut sender, mut receiver) = socket.split();
    let closed = CancellationToken::new();

    let receive = async {
        while let Some(Ok(message)) = receiver.next().await {
            if matches!(message, Message::Binary(_) | Message::Text(_)) {
                // Fails only if the session has ended.
                let _ = writer.write_all(&message.into_data()).await;
            }
        }
        let _ = writer.shutdown().await;
        closed.cancel();
    };

    let send = async {
        let mut chunks = ReaderStream::with_capacity(reader, BUFFER_SIZE);
        while let Some(Ok(chunk)) = chunks.next().await {
            if sender.send(Message::Binary(chunk)).await.is_err() {
                return;
            }
        }
        let _ = sender.close().await;
    };

    let serve = async {
        tokio::join!(session.run(session_end, sources, closed.cancelled()), receive);
        pending::<()>().await;
    };

    // Sending ends once the remaining output of the session has been delivered.
    tokio::select! {
        () = send => {}
        () = serve => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_must_match_host() {
        let is_rejected = |origin: &str| {
            let headers = [(HOST, "node:2376"), (ORIGIN, origin)];
            is_cross_origin(&headers.into_iter().map(|(k, v)| (k, v.parse().unwrap())).collect())
        };
        assert!(!is_rejected("https://node:2376") && !is_cross_origin(&HeaderMap::new()));
        assert!(is_rejected("https://other.example") && is_rejected("null"));
    }
}
