//! The body of an HTTP/2 request.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use http::header::{CONTENT_LENGTH, EXPECT};
use http::{HeaderMap, HeaderName, Request, StatusCode};
use http_body::{Frame, SizeHint};
use tokio::runtime::Handle;

use super::interim::Interim;
use crate::body::{Body, BodyError};

/// Maximum time for which the unread rest of a body is discarded.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// Wraps the body of a request. If the client waits for status 100, it gets it when the body is
/// first read, and so not if the request is rejected before.
pub fn convert(request: Request<RecvStream>, interim: Interim) -> Request<Body> {
    if request.body().is_end_stream() {
        return request.map(|_| Body::empty());
    }

    let header =
        |name: HeaderName| request.headers().get(name).and_then(|value| value.to_str().ok());
    let is_waiting = header(EXPECT).is_some_and(|text| text.eq_ignore_ascii_case("100-continue"));
    let remaining: Option<u64> = header(CONTENT_LENGTH).and_then(|text| text.parse().ok());

    let waiting_client = is_waiting.then_some(interim);
    request
        .map(|stream| Body::boxed(RequestBody { stream: Some(stream), remaining, waiting_client }))
}

struct RequestBody {
    /// `None` only while the body is dropped.
    stream: Option<RecvStream>,
    /// Number of declared bytes that have not been read. h2 verifies the declared length.
    remaining: Option<u64>,
    waiting_client: Option<Interim>,
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        if let Some(client) = this.waiting_client.take() {
            client.send(StatusCode::CONTINUE, HeaderMap::new());
        }

        let Some(stream) = &mut this.stream else { return Poll::Ready(None) };
        let frame = match ready!(stream.poll_data(cx)) {
            Some(Ok(data)) => {
                release(stream, &data);
                this.remaining =
                    this.remaining.map(|bytes| bytes.saturating_sub(data.len() as u64));
                Ok(Some(Frame::data(data)))
            }
            Some(Err(error)) => Err(error),
            None => ready!(stream.poll_trailers(cx)).map(|trailers| trailers.map(Frame::trailers)),
        };
        Poll::Ready(frame.map_err(|error| BodyError::Io(io::Error::other(error))).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.stream.as_ref().is_none_or(RecvStream::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl Drop for RequestBody {
    /// Keeps the stream open for a moment. h2 resets an unread stream directly after its response,
    /// and some clients then lose that response, although RFC 9113, section 8.1, forbids this.
    fn drop(&mut self) {
        if let Some(stream) = self.stream.take().filter(|stream| !stream.is_end_stream())
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move {
                let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard(stream)).await;
            });
        }
    }
}

async fn discard(mut stream: RecvStream) {
    while let Some(Ok(data)) = stream.data().await {
        release(&mut stream, &data);
    }
}

/// Lets the client send as many further bytes as `data` has.
fn release(stream: &mut RecvStream, data: &Bytes) {
    // This fails only for more bytes than have been received.
    let _ = stream.flow_control().release_capacity(data.len());
}
