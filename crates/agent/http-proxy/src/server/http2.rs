//! HTTP/2 connections. They use the `h2` crate directly, because hyper's server cannot send interim
//! responses.

mod interim;
mod request_body;

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Buf;
use h2::server::{Builder, SendResponse};
use h2::{Reason, RecvStream, SendStream};
use http::header::{CONTENT_LENGTH, DATE};
use http::{HeaderValue, Request, Response};
use http_body::{Body as _, Frame};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use tokio::sync::oneshot;

use self::interim::Responder;
use super::context::ConnectionContext;
use super::exchange::{Chunk, HttpConnection, ResponseBody};
use super::handshake::Session;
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
    responder.interim().forward_from_task(&mut request);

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
    let (mut head, mut body) = response.into_parts();
    if !head.headers.contains_key(DATE)
        && let Some(date) = current_date()
    {
        head.headers.insert(DATE, date);
    }
    if let Some(length) = body.size_hint().exact().filter(|_| !body.is_end_stream()) {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }

    let mut is_complete = body.is_end_stream();
    let mut stream = responder.finish(Response::from_parts(head, ()), is_complete)?;

    while !is_complete {
        let Some(frame) = poll_fn(|cx| poll_frame(&mut body, &mut stream, cx)).await? else {
            return stream.send_data(body.empty_chunk(), true);
        };
        let chunk = match frame.into_data() {
            Ok(chunk) => chunk,
            Err(frame) => return stream.send_trailers(frame.into_trailers().unwrap_or_default()),
        };

        // One byte suffices to wait for the client. A reservation before the data exists would
        // take the connection's window from other streams.
        if chunk.has_remaining() {
            stream.reserve_capacity(1);
            poll_fn(|cx| poll_capacity(&mut stream, cx)).await?;
        }
        is_complete = body.is_end_stream();
        stream.send_data(chunk, is_complete)?;
    }
    Ok(())
}

/// Waits for the next frame of the body. Fails if either the client or the task aborts the response.
fn poll_frame(
    body: &mut ResponseBody,
    stream: &mut SendStream<Chunk>,
    cx: &mut Context<'_>,
) -> Poll<Result<Option<Frame<Chunk>>, h2::Error>> {
    if let Poll::Ready(reason) = stream.poll_reset(cx) {
        return Poll::Ready(Err(reason.map_or_else(|error| error, h2::Error::from)));
    }

    let error = match ready!(Pin::new(body).poll_frame(cx)).transpose() {
        Ok(frame) => return Poll::Ready(Ok(frame)),
        Err(error) => error,
    };

    // gRPC derives the status of a call from the reason that the task has sent.
    let first: &(dyn std::error::Error + 'static) = &error;
    let mut causes = std::iter::successors(Some(first), |cause| (*cause).source());
    let reason = causes.find_map(|cause| cause.downcast_ref::<h2::Error>()?.reason());
    let reason = reason.unwrap_or(Reason::INTERNAL_ERROR);
    stream.send_reset(reason);
    Poll::Ready(Err(reason.into()))
}

fn poll_capacity(
    stream: &mut SendStream<Chunk>,
    cx: &mut Context<'_>,
) -> Poll<Result<(), h2::Error>> {
    while stream.capacity() == 0 {
        match ready!(stream.poll_capacity(cx)) {
            Some(Ok(_)) => {}
            Some(Err(error)) => return Poll::Ready(Err(error)),
            None => return Poll::Ready(Err(Reason::CANCEL.into())),
        }
    }
    Poll::Ready(Ok(()))
}

fn current_date() -> Option<HeaderValue> {
    let text = DateTimePrinter::new().timestamp_to_rfc9110_string(&Timestamp::now()).ok()?;
    HeaderValue::try_from(text).ok()
}
