//! Bodies that are refused before they were read. Most clients send all of a body before they look at the answer. If nobody read
//! the rest, the connection would break, and they would never learn why.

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

/// Most bytes that are read in vain: those of a large image.
const MAX_DRAIN_BYTES: u64 = 16 << 30;
/// A client that sends nothing for so long does not mean to.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// The body of a request. Whatever of it is not read before it is dropped is read then, and forgotten.
pub struct DrainOnDrop<B: Body<Data = Bytes> + Unpin + Send + 'static = Incoming> {
    /// `None` when all was read.
    body: Option<B>,
    /// Whether the client sends it only if it is asked to.
    expects_continue: bool,
}

impl DrainOnDrop {
    /// Puts it in the place of a request's body.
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
        let rest = self.body.take().filter(|body| !body.is_end_stream() && !self.expects_continue);
        // There is no runtime any more when the daemon ends.
        if let (Some(rest), Ok(_)) = (rest, Handle::try_current()) {
            swarm_budget::spawn(drain(rest));
        }
    }
}

async fn drain(mut rest: impl Body<Data = Bytes> + Unpin) {
    let mut count = 0;
    while let Ok(Some(Ok(frame))) = timeout(CHUNK_TIMEOUT, rest.frame()).await {
        count += frame.data_ref().map_or(0, |bytes| bytes.len() as u64);
        if count > MAX_DRAIN_BYTES {
            return;
        }
    }
}
