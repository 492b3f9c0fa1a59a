//! A request body that reserves memory before the handler can buffer it, and fails if it is too
//! large or too slow.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::time::{Sleep, sleep};
use tonic::Status;

use super::{AdmittedRequest, BoxError, Protocol};
use crate::exceeded::{Exceeded, Resource};

/// Bytes before each gRPC message: a compression flag and a big-endian length.
const PREFIX_LEN: usize = 5;

/// Request body that enforces the caller's budget as the handler reads it.
pub struct RequestBody<B> {
    inner: B,
    admitted: Arc<AdmittedRequest>,
    deadline: Option<Pin<Box<Sleep>>>,
    /// For gRPC, the incomplete prefix of the next message.
    prefix: Vec<u8>,
    /// For gRPC, bytes of the current message that have not arrived.
    remaining_message_bytes: usize,
    /// For HTTP, bytes that have been reserved.
    reserved_bytes: usize,
}

impl<B> RequestBody<B> {
    pub(super) fn new(inner: B, admitted: Arc<AdmittedRequest>) -> Self {
        let deadline = admitted.account.limits().body_timeout.map(|time| Box::pin(sleep(time)));
        Self {
            inner,
            admitted,
            deadline,
            prefix: Vec::new(),
            remaining_message_bytes: 0,
            reserved_bytes: 0,
        }
    }

    /// Reserves the declared length of each message, because the decoder allocates it as soon as it
    /// reads the prefix.
    fn reserve_grpc(&mut self, data: &[u8]) -> Result<(), Exceeded> {
        let Some(length) = self.largest_declared_length(data) else { return Ok(()) };
        if length > self.admitted.account.limits().message_bytes {
            return Err(self.too_large());
        }

        // Release the previous message first, so that it does not count against this one.
        let mut reservation = self.admitted.message_reservation.lock();
        *reservation = None;
        *reservation = Some(self.admitted.account.reserve_request_bytes(length)?);
        Ok(())
    }

    /// Follows the gRPC framing through `data`, and returns the largest length among the prefixes
    /// that end in it. A frame can contain several messages, and a prefix can span frames.
    fn largest_declared_length(&mut self, mut data: &[u8]) -> Option<usize> {
        let mut largest = None;
        while !data.is_empty() {
            let message_bytes = self.remaining_message_bytes.min(data.len());
            self.remaining_message_bytes -= message_bytes;
            data = &data[message_bytes..];

            let prefix_bytes = (PREFIX_LEN - self.prefix.len()).min(data.len());
            self.prefix.extend_from_slice(&data[..prefix_bytes]);
            data = &data[prefix_bytes..];

            if let [_is_compressed, a, b, c, d] = self.prefix[..] {
                self.prefix.clear();
                self.remaining_message_bytes = u32::from_be_bytes([a, b, c, d]) as usize;
                largest = largest.max(Some(self.remaining_message_bytes));
            }
        }
        largest
    }

    /// Reserves bytes as they arrive, up to the largest body that a handler buffers.
    fn reserve_http(&mut self, length: usize) -> Result<(), Exceeded> {
        let account = &self.admitted.account;
        let allowed = account.limits().message_bytes - self.reserved_bytes;
        if length > allowed && !account.caller().tier.allows_large_uploads() {
            return Err(self.too_large());
        }

        let counted = length.min(allowed);
        let more = account.reserve_request_bytes(counted)?;
        self.reserved_bytes += counted;

        let mut reservation = self.admitted.message_reservation.lock();
        match reservation.as_mut() {
            Some(earlier) => earlier.merge(more),
            None => *reservation = Some(more),
        }
        Ok(())
    }

    fn too_large(&self) -> Exceeded {
        let account = &self.admitted.account;
        let limit = format!("at most {} bytes per message", account.limits().message_bytes);
        account.exceeded(Resource::MessageSize, limit)
    }

    fn too_slow(&self) -> Exceeded {
        let account = &self.admitted.account;
        let seconds = account.limits().body_timeout.unwrap_or_default().as_secs();
        account.exceeded(Resource::BodyTimeout, format!("at most {seconds} s to send a request"))
    }

    fn fail(&self, exceeded: Exceeded) -> BoxError {
        *self.admitted.error.lock() = Some(exceeded.clone());
        match self.admitted.protocol {
            Protocol::Grpc => Box::new(Status::from(exceeded)),
            Protocol::Http => Box::new(exceeded),
        }
    }
}

impl<B> Body for RequestBody<B>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = match Pin::new(&mut self.inner).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => frame,
            Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error.into()))),
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Pending => {
                let Some(deadline) = &mut self.deadline else { return Poll::Pending };
                ready!(deadline.as_mut().poll(cx));
                return Poll::Ready(Some(Err(self.fail(self.too_slow()))));
            }
        };

        let reserved = match (frame.data_ref(), self.admitted.protocol) {
            (Some(data), Protocol::Grpc) => self.reserve_grpc(data),
            (Some(data), Protocol::Http) => self.reserve_http(data.len()),
            (None, _) => Ok(()),
        };
        match reserved {
            Ok(()) => Poll::Ready(Some(Ok(frame))),
            Err(exceeded) => Poll::Ready(Some(Err(self.fail(exceeded)))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
