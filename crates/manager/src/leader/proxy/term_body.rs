//! Response body that terminates with the leader's term. The client receives a clean `Unavailable`
//! status and retries against the new leader.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderMap, Response};
use http_body::Frame;
use swarm_rpc::{ErrorReason, request_id};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::body::Body;
use tonic::{Code, Status};

/// Returns the status for a request that was interrupted by a leader change.
pub fn leader_changed_status() -> Status {
    let message = "the swarm leader changed while the request was in progress: try again";
    request_id::mark_indeterminate(ErrorReason::NoLeader.status(Code::Unavailable, message, ""))
}

/// Wraps `response` so that its body is terminated when `term_ended` is canceled.
pub fn bind_to_term(term_ended: CancellationToken, response: Response<Body>) -> Response<Body> {
    // Error and empty responses have no body to terminate.
    if http_body::Body::is_end_stream(response.body()) {
        return response;
    }
    response.map(|inner| {
        Body::new(TermBody {
            inner,
            term_ended: Box::pin(term_ended.cancelled_owned()),
            is_terminated: false,
        })
    })
}

struct TermBody {
    inner: Body,
    term_ended: Pin<Box<WaitForCancellationFutureOwned>>,
    is_terminated: bool,
}

impl http_body::Body for TermBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.is_terminated {
            return Poll::Ready(None);
        }

        // Deliver available frames first, so that a completed response is not discarded.
        if let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(context) {
            return Poll::Ready(frame);
        }
        if self.term_ended.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }

        self.is_terminated = true;
        let mut trailers = HeaderMap::new();
        leader_changed_status().add_header(&mut trailers)?;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.is_terminated || self.inner.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        // The size is unknown because the body may be truncated.
        http_body::SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn stream_fails_with_unavailable_after_term() {
        let term_ended = CancellationToken::new();
        let endless = http_body_util::StreamBody::new(futures::stream::pending::<
            Result<Frame<Bytes>, Status>,
        >());
        let mut body =
            bind_to_term(term_ended.clone(), Response::new(Body::new(endless))).into_body();
        term_ended.cancel();
        let frame = body.frame().await.unwrap().unwrap();
        let status = Status::from_header_map(frame.trailers_ref().unwrap()).unwrap();
        assert_eq!(status.code(), tonic::Code::Unavailable);
        assert!(
            request_id::is_indeterminate(&status),
            "status should let the client retry a mutation"
        );
        assert!(body.frame().await.is_none());
    }

    #[tokio::test]
    async fn delivers_completed_response_after_term() {
        let term_ended = CancellationToken::new();
        let full = http_body_util::Full::new(Bytes::from_static(b"done"));
        let body = bind_to_term(term_ended.clone(), Response::new(Body::new(full))).into_body();
        term_ended.cancel();
        assert_eq!(body.collect().await.unwrap().to_bytes(), "done");
    }
}
