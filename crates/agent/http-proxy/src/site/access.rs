//! Ends the responses and tunnels that outlast their ticket.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::CACHE_CONTROL;
use http::{HeaderValue, Response};
use http_body::{Body as _, Frame, SizeHint};

use super::gate::{Gate, Session};
use crate::body::{Body, BodyError};

/// Interval at which an idle response or a tunnel checks its ticket.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The permission under which a request was admitted.
#[derive(Clone)]
pub struct Access {
    gate: Arc<Gate>,
    session: Arc<Session>,
}

impl Access {
    pub(super) fn new(gate: Arc<Gate>, session: Arc<Session>) -> Self {
        Self { gate, session }
    }

    /// Waits until the ticket expires or is revoked.
    pub async fn ended(self) {
        while !self.has_ended() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Keeps `response` out of shared caches, and makes its body fail when the access ends.
    pub fn guard(self, mut response: Response<Body>) -> Response<Body> {
        // A CDN would otherwise serve the files to everyone. Of conflicting directives, the most
        // restrictive applies (RFC 9111, section 4.2.1).
        response.headers_mut().append(CACHE_CONTROL, HeaderValue::from_static("private"));
        if response.body().is_end_stream() {
            return response;
        }
        response.map(|body| Body::boxed(Guarded { body, access: self, ended: None }))
    }

    fn has_ended(&self) -> bool {
        self.gate.has_ended(&self.session.ticket)
    }
}

struct Guarded {
    body: Body,
    access: Access,
    /// Created when the body first has to wait, which most bodies never do.
    ended: Option<BoxFuture<'static, ()>>,
}

impl http_body::Body for Guarded {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Self { body, access, ended } = self.get_mut();
        if !access.has_ended() {
            let polled = Pin::new(body).poll_frame(cx);
            if polled.is_ready() {
                return polled;
            }

            let waiting = ended.get_or_insert_with(|| access.clone().ended().boxed());
            std::task::ready!(waiting.poll_unpin(cx));
            *ended = None;
        }
        Poll::Ready(Some(Err(io::Error::from(io::ErrorKind::PermissionDenied).into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
