//! HTTP/1.1 and HTTP/2 connections.

use std::pin::Pin;
use std::sync::Arc;

use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::AsyncWriteExt;
use tokio::sync::oneshot;

use super::context::ConnectionContext;
use super::exchange::HttpConnection;
use super::handshake::Session;
use crate::limits::{MAX_HEADER_BYTES, MAX_STREAMS_PER_CONNECTION};

/// Amount of buffered data at which an HTTP/2 response stops reading from its task.
const SEND_BUFFER_BYTES: usize = 32 * 1024;
/// Flow control windows, which bound the buffered data of HTTP/2 requests.
const STREAM_WINDOW_BYTES: u32 = 512 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 1024 * 1024;

const REQUEST_TIMEOUT: &[u8] =
    b"HTTP/1.1 408 Request Timeout\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

/// Serves HTTP/1.1 until the connection ends or is upgraded.
pub async fn serve_http1(
    context: Arc<ConnectionContext>,
    session: Session,
    close: oneshot::Receiver<()>,
) {
    let http = HttpConnection::new(context.clone(), session.server_name);
    let service = service_fn(move |request| http.clone().respond(request));
    let mut connection = http1::Builder::new()
        .header_read_timeout(None)
        .max_header_size(MAX_HEADER_BYTES)
        .max_buf_size(MAX_HEADER_BYTES)
        .serve_connection(TokioIo::new(session.transport), service)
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

/// Serves HTTP/2 until the connection ends. `close` sends GOAWAY.
pub async fn serve_http2(
    context: Arc<ConnectionContext>,
    session: Session,
    close: oneshot::Receiver<()>,
) {
    context.socket.update(|activity| activity.is_http2 = true);
    let http = HttpConnection::new(context.clone(), session.server_name);
    let service = service_fn(move |request| http.clone().respond(request));
    let mut connection = http2::Builder::new(TokioExecutor::new())
        .max_concurrent_streams(MAX_STREAMS_PER_CONNECTION)
        // A browser that leaves a page can cancel all of its requests at once.
        .max_pending_accept_reset_streams(MAX_STREAMS_PER_CONNECTION as usize)
        .max_header_list_size(MAX_HEADER_BYTES as u32)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .serve_connection(TokioIo::new(session.transport), service);

    tokio::select! {
        biased;
        result = &mut connection => return log_failure(&context, result),
        _ = close => {}
    }

    Pin::new(&mut connection).graceful_shutdown();
    log_failure(&context, connection.await);
}

fn log_failure(context: &ConnectionContext, result: hyper::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(client = %context.peer.address, %error, "connection failed");
    }
}
