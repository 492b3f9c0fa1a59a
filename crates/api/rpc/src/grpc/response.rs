//! Encodes the messages of a call as an HTTP response.
//!
//! tonic's body keeps one buffer for the whole call, and that buffer never shrinks. A leader with
//! 1,000 nodes would keep the first assignments of every node, up to several MB each, for as long as
//! the nodes stay connected. Here, each HTTP frame has its own buffer, which is freed once it is sent.
//!
//! The format is that of <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md#responses>.

use std::pin::Pin;
use std::task::{Context, Poll};

use http_body::Frame;
use tonic::codegen::{BoxStream, Bytes, http};
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::{Response, Status};

use super::codec::Outgoing;
use super::server::HttpResponse;

/// Messages that are ready share a frame until the frame has this many bytes.
const FULL_FRAME_BYTES: usize = 32 << 10;
/// Length of the compression flag and the message length that precede each message.
const PREFIX_BYTES: usize = 5;
/// Headers of the protocol. The metadata has them if a method forwards the response of another call.
const RESERVED_HEADERS: [&str; 4] = ["te", "grpc-message", "grpc-message-type", "grpc-status"];

/// Converts the result of a method. A message above `limit` bytes ends the call with `OutOfRange`.
pub(super) fn encode(
    response: Response<BoxStream<Outgoing>>,
    limit: Option<usize>,
) -> HttpResponse {
    let (metadata, messages, extensions) = response.into_parts();

    let mut headers = metadata.into_headers();
    for name in RESERVED_HEADERS {
        headers.remove(name);
    }
    headers.insert(http::header::CONTENT_TYPE, GRPC_CONTENT_TYPE);

    let limit = limit.and_then(|limit| u32::try_from(limit).ok()).unwrap_or(u32::MAX);
    let body = Body { messages: Some(messages), limit, status: None };
    let mut response = http::Response::new(tonic::body::Body::new(body));
    *response.version_mut() = http::Version::HTTP_2;
    *response.headers_mut() = headers;
    *response.extensions_mut() = extensions;
    response
}

struct Body {
    /// Unset after the last message or an error.
    messages: Option<BoxStream<Outgoing>>,
    /// Maximum length of a message, in bytes.
    limit: u32,
    /// The outcome of the call, from the end of the messages until the trailers are sent.
    status: Option<Status>,
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let body = self.get_mut();

        let mut data = Vec::new();
        while data.len() < FULL_FRAME_BYTES
            && let Some(messages) = &mut body.messages
            && let Poll::Ready(next) = messages.as_mut().poll_next(context)
        {
            body.status = match next {
                Some(Ok(message)) => append(&mut data, &message, body.limit).err(),
                Some(Err(status)) => Some(status),
                None => Some(Status::ok("")),
            };
            if body.status.is_some() {
                body.messages = None;
            }
        }

        if !data.is_empty() {
            Poll::Ready(Some(Ok(Frame::data(data.into()))))
        } else if body.messages.is_some() {
            Poll::Pending
        } else {
            Poll::Ready(body.status.take().as_ref().map(trailers))
        }
    }

    fn is_end_stream(&self) -> bool {
        self.messages.is_none() && self.status.is_none()
    }
}

fn append(data: &mut Vec<u8>, message: &Outgoing, limit: u32) -> Result<(), Status> {
    let length = message.encoded_len();
    let Some(prefix) = u32::try_from(length).ok().filter(|length| *length <= limit) else {
        let reason = format!("the response has {length} bytes, and the limit is {limit} bytes");
        return Err(Status::out_of_range(reason));
    };

    data.reserve(PREFIX_BYTES + length);
    let uncompressed = 0;
    data.push(uncompressed);
    data.extend_from_slice(&prefix.to_be_bytes());
    message.append_to(data);
    Ok(())
}

fn trailers(status: &Status) -> Result<Frame<Bytes>, Status> {
    let mut headers = http::HeaderMap::new();
    status.add_header(&mut headers)?;
    Ok(Frame::trailers(headers))
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use http_body::Body as _;
    use tonic::codegen::tokio_stream::{self, StreamExt};

    use super::*;

    fn respond(messages: Vec<Result<Outgoing, Status>>) -> HttpResponse {
        let open_ended = tokio_stream::iter(messages).chain(tokio_stream::pending());
        let messages: BoxStream<Outgoing> = Box::pin(open_ended);
        encode(Response::new(messages), None)
    }

    /// Returns the next frame if one is ready.
    fn next_frame(response: &mut HttpResponse) -> Option<Frame<Bytes>> {
        let mut context = Context::from_waker(Waker::noop());
        match Pin::new(response.body_mut()).poll_frame(&mut context) {
            Poll::Ready(frame) => frame.map(Result::unwrap),
            Poll::Pending => None,
        }
    }

    #[test]
    fn open_stream_keeps_no_buffer_of_a_sent_message() {
        let mut response = respond(vec![Ok(Outgoing::new("x".repeat(1 << 20)))]);

        let data = next_frame(&mut response).unwrap().into_data().unwrap();
        assert!(data.len() > 1 << 20 && data.is_unique());
        assert!(next_frame(&mut response).is_none());
        assert!(!response.body().is_end_stream());
    }

    #[test]
    fn error_follows_the_earlier_messages_and_ends_the_stream() {
        let message = || Ok(Outgoing::new(true));
        let error = Err(Status::not_found("gone"));
        let mut response = respond(vec![message(), message(), error, message()]);

        let data = next_frame(&mut response).unwrap().into_data().unwrap();
        assert_eq!(data, [0_u8, 0, 0, 0, 2, 8, 1].repeat(2));
        let trailers = next_frame(&mut response).unwrap().into_trailers().unwrap();
        assert_eq!(Status::from_header_map(&trailers).unwrap().message(), "gone");
        assert!(next_frame(&mut response).is_none());
    }
}
