//! HTTP/2 connections.

mod interim;
mod request_body;

use std::sync::Arc;

use h2::RecvStream;
use h2::server::{Builder, SendResponse};
use http::header::{CONTENT_LENGTH, DATE};
use http::{HeaderValue, Request, Response};
use http_body::Body as _;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use tokio::sync::oneshot;

use self::interim::Responder;
use super::context::ConnectionContext;
use super::exchange::{Chunk, HttpConnection, ResponseBody};
use super::handshake::Session;
use crate::http2_stream::send_body;
use crate::interim::Relay;
use crate::limits::{MAX_HEADER_BYTES, MAX_STREAMS_PER_CONNECTION};

/// Amount of buffered data at which a response stops reading from its task.
const SEND_BUFFER_BYTES: usize = 32 * 1024;
/// Flow control windows, which bound the buffered data of requests.
const STREAM_WINDOW_BYTES: u32 = 512 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 1024 * 1024;

/// Serves HTTP/2 until the connection ends. `close` sends GOAWAY.
pub async fn serve(
    context: Arc<ConnectionContext>,
    session: Session,
    close: oneshot::Receiver<()>,
) {
    context.socket.update(|activity| activity.is_http2 = true);
    if let Err(error) = accept_streams(context.clone(), session, close).await {
        tracing::debug!(client = %context.peer.address, %error, "connection failed");
    }
}

async fn accept_streams(
    context: Arc<ConnectionContext>,
    session: Session,
    mut close: oneshot::Receiver<()>,
) -> Result<(), h2::Error> {
    let http = HttpConnection::new(context, session.server_name);
    let handshake = Builder::new()
        .max_concurrent_streams(MAX_STREAMS_PER_CONNECTION)
        // A browser that leaves a page can cancel all of its requests at once.
        .max_pending_accept_reset_streams(MAX_STREAMS_PER_CONNECTION as usize)
        .max_header_list_size(MAX_HEADER_BYTES as u32)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .handshake::<_, Chunk>(session.transport);
    let mut connection = tokio::select! {
        biased;
        connection = handshake => connection?,
        _ = &mut close => return Ok(()),
    };

    let mut is_closing = false;
    loop {
        let accepted = tokio::select! {
            biased;
            accepted = connection.accept() => accepted,
            _ = &mut close, if !is_closing => {
                is_closing = true;
                connection.graceful_shutdown();
                continue;
            }
        };

        let Some((request, sender)) = accepted.transpose()? else { return Ok(()) };
        // Ends with its stream, and so at the latest with the connection.
        tokio::spawn(serve_stream(http.clone(), request, sender));
    }
}

async fn serve_stream(
    http: Arc<HttpConnection>,
    request: Request<RecvStream>,
    sender: SendResponse<Chunk>,
) {
    let responder = Responder::new(sender);
    let mut request = request_body::convert(request, responder.interim());
    request.extensions_mut().insert(Relay::new(responder.interim()));

    let response = tokio::select! {
        biased;
        response = http.respond(request) => response,
        () = responder.cancelled() => return,
    };

    let Ok(response) = response;
    if let Err(error) = send_response(responder, response).await {
        tracing::debug!(%error, "failed to send a response");
    }
}

async fn send_response(
    responder: Responder,
    response: Response<ResponseBody>,
) -> Result<(), h2::Error> {
    let (mut head, body) = response.into_parts();
    if !head.headers.contains_key(DATE)
        && let Some(date) = current_date()
    {
        head.headers.insert(DATE, date);
    }
    if let Some(length) = body.size_hint().exact().filter(|_| !body.is_end_stream()) {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }

    let is_empty = body.is_end_stream();
    let stream = responder.finish(Response::from_parts(head, ()), is_empty)?;
    if is_empty {
        return Ok(());
    }
    send_body(body, stream, ResponseBody::empty_chunk).await
}

fn current_date() -> Option<HeaderValue> {
    let text = DateTimePrinter::new().timestamp_to_rfc9110_string(&Timestamp::now()).ok()?;
    HeaderValue::try_from(text).ok()
}
