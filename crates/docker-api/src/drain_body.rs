//! Drains the bodies of rejected requests. Most clients send the entire body before reading the
//! response. Without draining, the connection would break and the client would never receive the
//! error.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Bytes;
use axum::http::Request;
use axum::http::header::EXPECT;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::runtime::Handle;
use tokio::time::timeout;

/// Maximum number of bytes to drain, enough for a large image.
const MAX_DRAIN_BYTES: u64 = 16 << 30;
/// Timeout for each chunk while draining.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// A request body that reads and discards its remaining data on drop.
pub struct DrainOnDrop<B: Body<Data = Bytes> + Unpin + Send + 'static = Incoming> {
    /// `None` once the body is exhausted.
    body: Option<B>,
    /// Whether the client waits for `100 Continue` before sending the body.
    expects_continue: bool,
}

impl DrainOnDrop {
    /// Wraps the body of `request`.
    pub fn wrap(request: Request<Incoming>) -> Request<Self> {
        let expects_continue = request.headers().contains_key(EXPECT);
        request.map(|body| Self { body: Some(body), expects_continue })
    }
}

impl<B: Body<Data = Bytes> + Unpin + Send + 'static> Body for DrainOnDrop<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

impl<B: Body<Data = Bytes> + Unpin + Send + 'static> Drop for DrainOnDrop<B> {
    fn drop(&mut self) {
        let Some(remaining) = self.body.take() else { return };
        if remaining.is_end_stream() || self.expects_continue {
            return;
        }

        // The runtime is unavailable during daemon shutdown.
        if Handle::try_current().is_ok() {
            swarm_budget::spawn(drain(remaining));
        }
    }
}

async fn drain(mut remaining: impl Body<Data = Bytes> + Unpin) {
    let mut drained_bytes = 0;
    while let Ok(Some(Ok(frame))) = timeout(CHUNK_TIMEOUT, remaining.frame()).await {
        drained_bytes += frame.data_ref().map_or(0, |bytes| bytes.len() as u64);
        if drained_bytes > MAX_DRAIN_BYTES {
            return;
        }
    }
}
