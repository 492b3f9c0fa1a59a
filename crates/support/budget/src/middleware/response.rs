//! A response body that holds the request's slot until it is dropped, and charges the caller for
//! response data that it has not read yet.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use tonic::Status;

use super::{AdmittedRequest, BoxError, Protocol};
use crate::account::Reservation;
use crate::exceeded::Exceeded;

/// Maximum number of bytes passed to the connection at a time. The remainder is buffered and
/// counted here.
const MAX_CHUNK_SIZE: usize = 16 << 10;

/// Response body that enforces the caller's budget as it is sent.
pub struct ResponseBody<B> {
    inner: B,
    admitted: Arc<AdmittedRequest>,
    unsent: Option<(Bytes, Reservation)>,
    has_failed: bool,
}

impl<B> ResponseBody<B> {
    pub(super) fn new(inner: B, admitted: Arc<AdmittedRequest>) -> Self {
        Self { inner, admitted, unsent: None, has_failed: false }
    }

    fn next_chunk(&mut self) -> Option<Frame<Bytes>> {
        let (data, _) = self.unsent.as_mut()?;

        // Copy the chunk, because a slice would keep the whole allocation alive after its
        // reservation is released.
        let chunk = Bytes::copy_from_slice(&data[..data.len().min(MAX_CHUNK_SIZE)]);
        data.advance(chunk.len());
        if data.is_empty() {
            self.unsent = None;
        }

        Some(Frame::data(chunk))
    }

    /// Reports the error in gRPC trailers. HTTP can only abort the response.
    fn fail(&mut self, exceeded: Exceeded) -> Result<Frame<Bytes>, BoxError> {
        self.has_failed = true;
        if self.admitted.protocol == Protocol::Http {
            return Err(exceeded.into());
        }

        let mut trailers = HeaderMap::new();
        Status::from(exceeded).add_header(&mut trailers)?;
        Ok(Frame::trailers(trailers))
    }
}

impl<B> Body for ResponseBody<B>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        if this.has_failed {
            return Poll::Ready(None);
        }
        if let Some(chunk) = this.next_chunk() {
            return Poll::Ready(Some(Ok(chunk)));
        }

        let account = &this.admitted.account;
        let frame = match ready!(account.enter(|| Pin::new(&mut this.inner).poll_frame(cx))) {
            Some(Ok(frame)) => frame,
            Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
            None => return Poll::Ready(None),
        };

        // Only data that needs more than one chunk is held here and counted.
        let is_limited = account.limits().response_bytes < usize::MAX;
        let data = match frame.data_ref() {
            Some(data) if is_limited && data.len() > MAX_CHUNK_SIZE => data,
            _ => return Poll::Ready(Some(Ok(frame))),
        };

        match account.reserve_response(data.len()) {
            Ok(reservation) => this.unsent = Some((data.clone(), reservation)),
            Err(exceeded) => return Poll::Ready(Some(this.fail(exceeded))),
        }
        Poll::Ready(this.next_chunk().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.has_failed || (self.unsent.is_none() && self.inner.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let unsent = self.unsent.as_ref().map_or(0, |(data, _)| data.len() as u64);
        match self.inner.size_hint().exact() {
            Some(remaining) => SizeHint::with_exact(remaining + unsent),
            None => SizeHint::default(),
        }
    }
}
