//! Accounting for one request, from its headers until the last byte of the response has been
//! written.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http::header::CONNECTION;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body::{Body as _, Frame, SizeHint};

use super::context::ConnectionContext;
use crate::body::{Body, BodyError};
use crate::handler::Peer;
use crate::request::hop_by_hop;

/// Size from which a chunk counts towards the limit for unsent data. hyper buffers only a few
/// smaller ones.
const MIN_COUNTED_BYTES: usize = 2048;

/// A connection on which requests arrive.
pub struct HttpConnection {
    context: Arc<ConnectionContext>,
    peer: Peer,
}

impl HttpConnection {
    pub fn new(context: Arc<ConnectionContext>, server_name: Option<String>) -> Arc<Self> {
        let peer = Peer::new(context.peer, context.local_address, server_name);
        Arc::new(Self { context, peer })
    }

    /// Responds to a request.
    pub async fn respond(
        self: Arc<Self>,
        request: Request<Body>,
    ) -> Result<Response<ResponseBody>, Infallible> {
        let server = &self.context.server;
        let is_http2 = request.version() == Version::HTTP_2;
        let is_head = request.method() == Method::HEAD;

        let (mut exchange, admission) = Exchange::start(self.context.clone());
        let mut response = match admission {
            Ok(()) => server.handler.handle(&self.peer, request).await,
            Err(status) => server.handler.reject(status),
        };
        exchange.has_response = true;

        // For HTTP/1.1, hyper omits the body.
        if is_http2 && is_head {
            *response.body_mut() = Body::empty();
        }
        exchange.set_blocked(!response.body().is_end_stream());

        *response.version_mut() = Version::HTTP_11;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            // The tunnel counts as a request until the connection ends.
            self.context.socket.update(|activity| activity.requests += 1);
        } else {
            hop_by_hop::remove(response.headers_mut());
            // After an unsupported transfer coding, a load balancer may disagree about where the
            // next request starts.
            let must_close = response.status() == StatusCode::NOT_IMPLEMENTED
                || server.is_shutting_down.load(Ordering::Relaxed);
            if must_close && !is_http2 {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
        }

        Ok(response.map(|body| ResponseBody { body, exchange: Arc::new(exchange) }))
    }
}

/// Counts a request in the activity of its connection until it is dropped.
struct Exchange {
    context: Arc<ConnectionContext>,
    holds_stream: bool,
    has_response: bool,
    is_blocked: AtomicBool,
}

impl Exchange {
    /// Also returns whether the request is within the limits.
    fn start(context: Arc<ConnectionContext>) -> (Self, Result<(), StatusCode>) {
        let activity = context.socket.update(|activity| {
            activity.requests += 1;
            activity.progress += 1;
            *activity
        });

        let limits = &context.server.limits;
        let needs_stream = activity.is_http2 && activity.requests > 1;
        let admission = if activity.cancellations > limits.cancellations {
            Err(StatusCode::TOO_MANY_REQUESTS)
        } else if needs_stream {
            context.quota.acquire_stream(limits)
        } else {
            Ok(())
        };

        let holds_stream = needs_stream && admission.is_ok();
        let exchange =
            Self { context, holds_stream, has_response: false, is_blocked: false.into() };
        (exchange, admission)
    }

    /// Records whether the response waits for the client to accept a frame.
    fn set_blocked(&self, is_blocked: bool) {
        let was_blocked = self.is_blocked.swap(is_blocked, Ordering::Relaxed);
        if was_blocked || is_blocked {
            self.context.socket.update(|activity| {
                activity.blocked_responses += u32::from(is_blocked);
                activity.blocked_responses -= u32::from(was_blocked);
                activity.progress += 1;
            });
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let is_blocked = *self.is_blocked.get_mut();
        let context = &self.context;
        context.socket.update(|activity| {
            activity.requests -= 1;
            activity.blocked_responses -= u32::from(is_blocked);
            activity.cancellations += u32::from(!self.has_response && !context.is_trusted);
            activity.progress += 1;
            activity.has_received = false;
        });
        if self.holds_stream {
            context.quota.release_stream();
        }
    }
}

/// Response data that keeps its request active until it is written. hyper drops a body as soon as
/// it has buffered the last chunk.
pub struct Chunk {
    data: Bytes,
    counted_bytes: usize,
    exchange: Arc<Exchange>,
}

impl Chunk {
    /// Fails if the client has too much unsent data.
    fn new(data: Bytes, exchange: Arc<Exchange>) -> io::Result<Self> {
        let context = &exchange.context;
        let counted_bytes = if data.len() < MIN_COUNTED_BYTES { 0 } else { data.len() };
        let limits = &context.server.limits;
        if counted_bytes > 0 && !context.quota.acquire_bytes(counted_bytes, limits) {
            return Err(io::Error::other("the client has too much unsent data"));
        }
        Ok(Self { data, counted_bytes, exchange })
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        if self.counted_bytes > 0 {
            self.exchange.context.quota.release_bytes(self.counted_bytes);
        }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.data.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.data
    }

    fn advance(&mut self, count: usize) {
        self.data.advance(count);
    }
}

/// A response body that keeps its request active.
pub struct ResponseBody {
    body: Body,
    exchange: Arc<Exchange>,
}

impl ResponseBody {
    /// Returns a chunk without data, with which a stream can be ended.
    pub fn empty_chunk(&self) -> Chunk {
        Chunk { data: Bytes::new(), counted_bytes: 0, exchange: self.exchange.clone() }
    }
}

impl http_body::Body for ResponseBody {
    type Data = Chunk;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, BodyError>>> {
        let this = self.get_mut();
        let poll = Pin::new(&mut this.body).poll_frame(cx);
        // hyper polls again as soon as the client has accepted the frame.
        this.exchange.set_blocked(poll.is_ready());

        let Some(frame) = ready!(poll).transpose()? else { return Poll::Ready(None) };
        Poll::Ready(match frame.into_data() {
            Ok(data) => Some(Ok(Frame::data(Chunk::new(data, this.exchange.clone())?))),
            Err(frame) => frame.into_trailers().ok().map(|trailers| Ok(Frame::trailers(trailers))),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
