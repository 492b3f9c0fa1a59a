//! Percent-encodes the characters that browsers encode in a URL, but that scripts often send as they
//! are, as in `/?q={"a":1}`.
//!
//! Go's HTTP server and nginx accept them. The `http` crate rejects them while hyper parses a request,
//! so [`Escaped`] encodes them in the bytes that hyper reads from an HTTP/1.1 connection. Where it is
//! not certain that a request starts, it changes nothing, and hyper rejects such a URL.
//!
//! The server must report each request and each response to the connection's [`SharedFraming`].

#![forbid(unsafe_code)]

mod scanner;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub use self::scanner::SharedFraming;
use self::scanner::{Scanner, Step};

/// The transport of an HTTP/1.1 server, with the URLs of incoming requests encoded.
pub struct Escaped<T> {
    transport: T,
    scanner: Scanner,
    /// Received bytes that the reader has not got yet.
    input: BytesMut,
    /// Number of bytes, in `input` and after it, that need no scan.
    kept: u64,
    /// Bytes that the reader gets before `input`.
    replacement: Bytes,
}

impl<T> Escaped<T> {
    /// Wraps a connection from which nothing has been read yet.
    pub fn new(transport: T, framing: SharedFraming) -> Self {
        let scanner = Scanner::new(framing);
        Self { transport, scanner, input: BytesMut::new(), kept: 0, replacement: Bytes::new() }
    }

    /// Moves bytes that are ready to `buffer`. Returns `false` if that requires more input.
    fn deliver(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        if self.replacement.is_empty() && self.kept == 0 && !self.input.is_empty() {
            match self.scanner.scan(&self.input) {
                Step::Wait => return false,
                Step::Keep(length) => self.kept = length,
                Step::Replace(replacement) => {
                    self.input.advance(1);
                    self.replacement = Bytes::from_static(replacement);
                }
            }
        }

        if !self.replacement.is_empty() {
            let length = self.replacement.len().min(buffer.remaining());
            buffer.put_slice(&self.replacement.split_to(length));
            return true;
        }
        if self.input.is_empty() {
            return false;
        }

        let length = self.take_kept(self.input.len().min(buffer.remaining()));
        buffer.put_slice(&self.input[..length]);
        self.input.advance(length);
        if self.input.is_empty() {
            // An idle connection should hold no buffer.
            self.input = BytesMut::new();
        }
        true
    }

    /// Returns how many of `available` bytes need no scan, and counts them as delivered.
    fn take_kept(&mut self, available: usize) -> usize {
        let length = usize::try_from(self.kept).map_or(available, |kept| kept.min(available));
        self.kept -= length as u64;
        length
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Escaped<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let start = buffer.filled().len();

        while !this.deliver(buffer) {
            ready!(Pin::new(&mut this.transport).poll_read(cx, buffer))?;
            let received = buffer.filled().len() - start;
            // The stream has ended. What the scanner was waiting for was incomplete.
            if received == 0 {
                break;
            }

            // Bodies stay in the reader's buffer, so that they are not copied.
            let end = start + this.take_kept(received);
            this.input.extend_from_slice(&buffer.filled()[end..]);
            buffer.set_filled(end);
            if end > start {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Escaped<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.transport).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.transport).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.transport.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_shutdown(cx)
    }
}
