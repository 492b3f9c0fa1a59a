//! HTTP/1.1 connection to a task.
//!
//! The request that uses a connection also polls it, which saves two task switches per request.

use std::io;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt as _;
use http::{Request, Response};
use hyper::client::conn::http1::{Builder, Connection, Parts, SendRequest};
use hyper_util::rt::TokioIo;

use super::socket::{Liveness, TaskStream};
use super::stream::Stream;
use super::timeouts::Timer;
use super::transport::SendError;
use super::upload::Reader;
use super::waker::ConnectionWaker;
use crate::body::Body;
use crate::interim::Relay;
use crate::limits::MAX_HEADERS;

/// Limit for the response headers, and for the buffered data in each direction.
const MAX_BUFFER_BYTES: usize = 128 * 1024;
/// Number of times that a connection is polled before other tasks may run.
const MAX_POLLS: usize = 8;

/// An HTTP/1.1 connection.
pub struct Http1 {
    sender: SendRequest<Reader>,
    /// Timer for the requests on this connection.
    pub timer: Timer,
    /// `None` once the connection no longer speaks HTTP.
    connection: Option<Box<Connection<TokioIo<TaskStream>, Reader>>>,
    /// The socket and the buffered data after `connection` has ended.
    parts: Option<Box<Parts<TokioIo<TaskStream>>>>,
    waker: ConnectionWaker,
}

impl Http1 {
    /// Takes over a new connection.
    pub async fn new(stream: Stream, liveness: Liveness) -> io::Result<Self> {
        let handshake = Builder::new()
            .max_buf_size(MAX_BUFFER_BYTES)
            // Copying a small body is cheaper than `writev`.
            .writev(liveness == Liveness::AllowBackpressure)
            .max_headers(MAX_HEADERS)
            // Some applications compare header names case-sensitively. Names that an HTTP/1.1
            // client has not sent are written as in Traefik.
            .preserve_header_case(true)
            .title_case_headers(true)
            // A proxy must repair these responses (RFC 9112, sections 5.1 and 5.2).
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            // Browsers skip a malformed header too.
            .ignore_invalid_headers_in_responses(true)
            .handshake(TokioIo::new(TaskStream(stream)));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        Ok(Self {
            sender,
            timer: Timer::default(),
            connection: Some(Box::new(connection)),
            parts: None,
            waker: ConnectionWaker::woken(),
        })
    }

    /// Submits a request, which is written when the connection is polled.
    pub fn send(
        &mut self,
        mut request: Request<Reader>,
    ) -> impl Future<Output = Result<Response<Body>, SendError>> + use<> {
        if let Some(relay) = request.extensions_mut().remove::<Relay>() {
            hyper::ext::on_informational(&mut request, move |response| {
                relay.forward(response.status(), response.headers());
            });
        }

        self.sender.try_send_request(request).map(|result| match result {
            Ok(response) => Ok(response.map(Body::from)),
            Err(error) => {
                // hyper returns a request of which it has written nothing.
                let unprocessed = error.message().is_some();
                Err(SendError { source: error.into_error().into(), unprocessed })
            }
        })
    }

    /// Polls the connection until `output`, which waits for a part of the response, is ready.
    pub fn poll_with<T>(
        &mut self,
        cx: &mut Context<'_>,
        mut output: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.waker.detach();

        for _ in 0..MAX_POLLS {
            if let Poll::Ready(value) = output(&mut self.waker.context()) {
                return Poll::Ready(value);
            }
            if !self.waker.take_or_attach(Some(cx.waker())) {
                return Poll::Pending;
            }
            self.drive();
        }

        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Processes the events since the last poll, and returns whether the connection can send
    /// another request.
    pub fn is_reusable(&mut self) -> bool {
        if self.waker.take_or_attach(None) {
            self.drive();
        }
        self.sender.is_ready()
    }

    /// After a response with status 101, returns `Ready` with the socket and the data that followed
    /// the response.
    pub fn poll_upgrade(&mut self, cx: &mut Context<'_>) -> Poll<Option<(Stream, Bytes)>> {
        if self.connection.is_some() {
            let _: Poll<()> = self.poll_with(cx, |_| Poll::Pending);
        }
        if self.connection.is_some() {
            return Poll::Pending;
        }
        Poll::Ready(self.parts.take().map(|parts| (parts.io.into_inner().0, parts.read_buf)))
    }

    fn drive(&mut self) {
        let Some(connection) = &mut self.connection else { return };
        // Errors reach the request through its channels, which are closed when the connection is
        // taken apart.
        if connection.poll_without_shutdown(&mut self.waker.context()).is_ready() {
            self.parts = self.connection.take().map(|ended| Box::new(ended.into_parts()));
        }
    }
}
