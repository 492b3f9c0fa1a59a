//! Size limit for request bodies, which are streamed and never buffered.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body::{Body as _, Frame, SizeHint};

use crate::body::{Body, BodyError};
use crate::response;

/// Forwards a request whose body may have at most `limit` bytes, or any size if `limit` is 0. If a
/// body of unknown size exceeds the limit, the upstream request is aborted, so the task never
/// receives it as complete.
pub async fn forward<F, FF>(limit: u64, request: Request<Body>, send: F) -> Response<Body>
where
    F: FnOnce(Request<Body>) -> FF,
    FF: Future<Output = Response<Body>>,
{
    let size = request.body().size_hint();
    if limit > 0 && size.lower() > limit {
        return response::error(StatusCode::PAYLOAD_TOO_LARGE);
    }
    if limit == 0 || size.upper().is_some_and(|upper| upper <= limit) {
        return send(request).await;
    }

    let is_exceeded = Arc::new(AtomicBool::new(false));
    let request = request.map(|body| {
        Body::boxed(Limited { body, remaining: limit, is_exceeded: Arc::clone(&is_exceeded) })
    });
    let response = send(request).await;
    if is_exceeded.load(Ordering::Relaxed) {
        return response::error(StatusCode::PAYLOAD_TOO_LARGE);
    }
    response
}

struct Limited {
    body: Body,
    remaining: u64,
    is_exceeded: Arc<AtomicBool>,
}

impl http_body::Body for Limited {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));

        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            let Some(remaining) = self.remaining.checked_sub(data.len() as u64) else {
                self.is_exceeded.store(true, Ordering::Relaxed);
                return Poll::Ready(Some(Err(BodyError::TooLarge)));
            };
            self.remaining = remaining;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
