//! Streaming compression of a body.

use std::io::{self, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use flate2::write::GzEncoder;
use http::HeaderMap;
use http_body::Frame;
use tokio::sync::OwnedSemaphorePermit;

use crate::body::{Body, BodyError};

/// Low levels keep most of the gain at a fraction of the CPU time.
const GZIP_LEVEL: u32 = 3;
const ZSTD_LEVEL: i32 = 1;
/// A window of 64 KiB bounds the memory of a zstd encoder.
const ZSTD_WINDOW_LOG: u32 = 16;
/// Input that is compressed before other tasks may run. It takes less than a millisecond.
const SLICE_BYTES: usize = 32 << 10;

/// Content coding.
#[derive(Clone, Copy)]
pub enum Encoding {
    Gzip,
    Zstd,
}

/// Compressor that writes to a buffer.
pub enum Encoder {
    Gzip(Box<GzEncoder<Vec<u8>>>),
    Zstd(Box<zstd::Encoder<'static, Vec<u8>>>),
}

impl Encoding {
    pub fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
        }
    }

    pub fn encoder(self) -> io::Result<Encoder> {
        Ok(match self {
            Self::Gzip => {
                let level = flate2::Compression::new(GZIP_LEVEL);
                Encoder::Gzip(Box::new(GzEncoder::new(Vec::new(), level)))
            }
            Self::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                encoder.window_log(ZSTD_WINDOW_LOG)?;
                Encoder::Zstd(Box::new(encoder))
            }
        })
    }
}

impl Encoder {
    fn writer(&mut self) -> &mut dyn Write {
        match self {
            Self::Gzip(encoder) => &mut **encoder,
            Self::Zstd(encoder) => &mut **encoder,
        }
    }

    fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(match self {
            Self::Gzip(encoder) => encoder.get_mut(),
            Self::Zstd(encoder) => encoder.get_mut(),
        })
    }

    fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Self::Gzip(encoder) => encoder.finish(),
            Self::Zstd(encoder) => encoder.finish(),
        }
    }
}

/// A body that is compressed while it is read. Whenever the source pauses, the client receives all
/// data so far.
pub struct Compressed {
    source: Body,
    /// `None` after the last data frame.
    encoder: Option<(Encoder, OwnedSemaphorePermit)>,
    /// Data that the encoder has not received yet.
    input: Bytes,
    trailers: Option<HeaderMap>,
    needs_flush: bool,
    /// Input that may be compressed before yielding.
    budget: usize,
}

impl Compressed {
    /// Compresses `source`, and releases `permit` together with the memory of `encoder`.
    pub fn new(source: Body, encoder: Encoder, permit: OwnedSemaphorePermit) -> Self {
        Self {
            source,
            encoder: Some((encoder, permit)),
            input: Bytes::new(),
            trailers: None,
            needs_flush: false,
            budget: SLICE_BYTES,
        }
    }

    /// Advances by one step and returns its output, which may be empty.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<Vec<u8>, BodyError>> {
        let Some((encoder, _)) = &mut self.encoder else { return Poll::Ready(Ok(Vec::new())) };

        // Yield, so that a large body does not delay the other connections of this worker.
        if self.budget == 0 {
            self.budget = SLICE_BYTES;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        if !self.input.is_empty() {
            let slice = self.input.split_to(self.input.len().min(self.budget));
            self.budget -= slice.len();
            self.needs_flush = true;
            encoder.writer().write_all(&slice)?;
            return Poll::Ready(Ok(encoder.take_output()));
        }

        match http_body::Body::poll_frame(Pin::new(&mut self.source), cx)? {
            Poll::Pending if self.needs_flush => {
                self.needs_flush = false;
                encoder.writer().flush()?;
                return Poll::Ready(Ok(encoder.take_output()));
            }
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Some(frame)) => match frame.into_data() {
                Ok(data) => {
                    self.input = data;
                    return Poll::Ready(Ok(Vec::new()));
                }
                Err(frame) => self.trailers = frame.into_trailers().ok(),
            },
            Poll::Ready(None) => {}
        }

        // The source has no more data.
        let output = match self.encoder.take() {
            Some((encoder, _permit)) => encoder.finish()?,
            None => Vec::new(),
        };
        Poll::Ready(Ok(output))
    }
}

impl http_body::Body for Compressed {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        while this.encoder.is_some() {
            match std::task::ready!(this.poll_step(cx)) {
                Ok(output) if output.is_empty() => {}
                Ok(output) => return Poll::Ready(Some(Ok(Frame::data(output.into())))),
                Err(error) => return Poll::Ready(Some(Err(error))),
            }
        }

        Poll::Ready(this.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.encoder.is_none() && self.trailers.is_none()
    }
}
