//! Accounting for one request, from its headers to the end of the response body.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, StatusCode, Version};
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use swarm_budget::address_key;

use super::context::ConnectionContext;
use crate::body::{Body, BodyError};
use crate::handler::Peer;
use crate::request::hop_by_hop;
use crate::response;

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
        request: Request<Incoming>,
    ) -> Result<Response<ResponseBody>, Infallible> {
        let server = &self.context.server;
        let is_http2 = request.version() == Version::HTTP_2;
        let (mut exchange, admission) = Exchange::start(self.context.clone());
        let mut response = match admission {
            Ok(()) => server.handler.handle(&self.peer, request.map(Body::from)).await,
            Err(status) => response::error(status),
        };
        exchange.has_response = true;
        exchange.set_blocked(!response.body().is_end_stream());
        *response.version_mut() = Version::HTTP_11;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            // The tunnel counts as a request until the connection ends.
            self.context.socket.update(|activity| activity.requests += 1);
        } else {
            hop_by_hop::remove(response.headers_mut());
            if !is_http2 && server.is_shutting_down.load(Ordering::Relaxed) {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
        }
        Ok(response.map(|body| ResponseBody { body, exchange }))
    }
}

/// Counts a request in the activity of its connection until it is dropped.
struct Exchange {
    context: Arc<ConnectionContext>,
    holds_stream: bool,
    has_response: bool,
    is_blocked: bool,
}

impl Exchange {
    /// Also returns whether the request is within the limits.
    fn start(context: Arc<ConnectionContext>) -> (Self, Result<(), StatusCode>) {
        let activity = context.socket.update(|activity| {
            activity.requests += 1;
            activity.progress += 1;
            *activity
        });
        let (limits, streams) = (&context.server.limits, &context.server.streams);
        let needs_stream = activity.is_http2 && activity.requests > 1;
        let admission = if activity.cancellations > limits.cancellations {
            Err(StatusCode::TOO_MANY_REQUESTS)
        } else if needs_stream {
            streams.acquire(address_key(context.peer.address), context.is_trusted, limits)
        } else {
            Ok(())
        };
        let holds_stream = needs_stream && admission.is_ok();
        (Self { context, holds_stream, has_response: false, is_blocked: false }, admission)
    }

    /// Records whether the response waits for the client to accept a frame.
    fn set_blocked(&mut self, is_blocked: bool) {
        let was_blocked = std::mem::replace(&mut self.is_blocked, is_blocked);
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
        let context = &self.context;
        context.socket.update(|activity| {
            activity.requests -= 1;
            activity.blocked_responses -= u32::from(self.is_blocked);
            activity.cancellations += u32::from(!self.has_response && !context.is_trusted);
            activity.progress += 1;
            activity.has_received = false;
        });
        if self.holds_stream {
            context.server.streams.release(address_key(context.peer.address));
        }
    }
}

/// A response body that keeps its request active.
pub struct ResponseBody {
    body: Body,
    exchange: Exchange,
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let poll = Pin::new(&mut this.body).poll_frame(cx);
        // hyper polls again as soon as the client has accepted the frame.
        this.exchange.set_blocked(poll.is_ready());
        poll
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
