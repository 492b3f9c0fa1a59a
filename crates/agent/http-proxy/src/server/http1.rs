//! HTTP/1.1 connections.

mod interim;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;

use http::{Request, Version};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use swarm_request_target::{Escaped, SharedFraming};
use tokio::io::AsyncWriteExt;
use tokio::sync::oneshot;

use super::context::ConnectionContext;
use super::exchange::HttpConnection;
use super::handshake::Session;
use crate::body::Body;
use crate::interim::Relay;
use crate::limits::{MAX_HEADER_BYTES, MAX_HEADERS};

const REQUEST_TIMEOUT: &[u8] =
    b"HTTP/1.1 408 Request Timeout\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

/// Serves HTTP/1.1 until the connection ends or is upgraded.
pub async fn serve(
    context: Arc<ConnectionContext>,
    session: Session,
    close: oneshot::Receiver<()>,
) {
    let http = HttpConnection::new(context.clone(), session.server_name);
    let framing = SharedFraming::default();
    let interim = interim::Queue::default();
    let transport = Escaped::new(session.transport, framing.clone());
    let transport = interim::Writer::new(transport, interim.clone());

    let service = service_fn(move |mut request: Request<Incoming>| {
        framing.note_request(&request);
        // An HTTP/1.0 client would take an interim response for the final one.
        if request.version() == Version::HTTP_11 {
            request.extensions_mut().insert(Relay::new(interim.clone()));
        }

        let http = http.clone();
        let framing = framing.clone();
        let interim = interim.clone();
        async move {
            let Ok(response) = http.respond(request.map(Body::from)).await;
            framing.note_response(response.status());
            interim.drained().await;
            Ok::<_, Infallible>(response)
        }
    });
    let mut connection = http1::Builder::new()
        .header_read_timeout(None)
        .max_header_size(MAX_HEADER_BYTES)
        .max_buf_size(MAX_HEADER_BYTES)
        .max_headers(MAX_HEADERS)
        .preserve_header_case(true)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(transport), service)
        .with_upgrades();

    tokio::select! {
        biased;
        result = &mut connection => return log_failure(&context, result),
        _ = close => {}
    }

    if context.socket.update(|activity| activity.is_busy()) {
        Pin::new(&mut connection).graceful_shutdown();
        return log_failure(&context, connection.await);
    }

    // No request is in progress. If the client has sent part of one, it has timed out.
    let Some(parts) = connection.into_parts() else { return };
    let mut transport = parts.io.into_inner();
    let response: &[u8] = if parts.read_buf.is_empty() { &[] } else { REQUEST_TIMEOUT };
    if transport.write_all(response).await.is_ok() {
        let _ = transport.shutdown().await;
    }
}

fn log_failure(context: &ConnectionContext, result: hyper::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(client = %context.peer.address, %error, "connection failed");
    }
}
