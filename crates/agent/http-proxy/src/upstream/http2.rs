//! HTTP/2 connection to a task, without TLS.

use std::error::Error as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

use super::upload::Reader;

/// Streams per connection, unless the task allows fewer. Further requests use another connection.
const MAX_STREAMS: usize = 100;
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// Large enough for all streams, so that clients that do not read cannot stall the others.
const CONNECTION_WINDOW_BYTES: u32 = STREAM_WINDOW_BYTES * MAX_STREAMS as u32;
const MAX_HEADER_BYTES: u32 = 128 * 1024;

/// Handle of an HTTP/2 connection. The pool holds one, and each request another. The connection
/// closes with the last one.
#[derive(Clone)]
pub struct Http2 {
    /// Submits a request.
    pub sender: SendRequest<Reader>,
    /// Shared by the handles only, so that its reference count is the number of handles.
    retired: Arc<AtomicBool>,
    peer_max_streams: Arc<AtomicUsize>,
}

impl Http2 {
    /// Takes over a new TCP connection. Does not wait for the settings of the task.
    pub async fn new(stream: TcpStream) -> io::Result<Self> {
        let handshake = Builder::new(TokioExecutor::new())
            .initial_max_send_streams(MAX_STREAMS)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_send_buf_size(STREAM_WINDOW_BYTES as usize)
            .max_header_list_size(MAX_HEADER_BYTES)
            .handshake::<_, Reader>(TokioIo::new(stream));
        let (sender, mut connection) = handshake.await.map_err(io::Error::other)?;

        let peer_max_streams = Arc::new(AtomicUsize::new(MAX_STREAMS));
        let limit = peer_max_streams.clone();
        // Ends with the connection or its last handle. Errors reach the requests.
        tokio::spawn(std::future::poll_fn(move |cx| {
            limit.store(connection.current_max_send_streams(), Ordering::Relaxed);
            Pin::new(&mut connection).poll(cx)
        }));

        Ok(Self { sender, retired: Arc::default(), peer_max_streams })
    }

    /// Returns the number of requests that use the connection, if this is the handle of the pool.
    pub fn streams(&self) -> usize {
        Arc::strong_count(&self.retired) - 1
    }

    /// Returns whether another request would start without waiting, if this is the handle of the
    /// pool.
    pub fn has_capacity(&self) -> bool {
        self.streams() < self.peer_max_streams.load(Ordering::Relaxed).clamp(1, MAX_STREAMS)
    }

    /// Returns whether new requests may use the connection.
    pub fn is_open(&self) -> bool {
        !self.sender.is_closed() && !self.retired.load(Ordering::Relaxed)
    }

    /// Excludes the connection from new requests, unless `error` affects only one stream.
    pub fn note_error(&self, error: &hyper::Error) {
        if !cause(error).is_some_and(h2::Error::is_reset) {
            self.retired.store(true, Ordering::Relaxed);
        }
    }
}

/// Returns whether the task has stated that it did not process the request (RFC 9113, section 8.7).
pub fn is_unprocessed(error: &hyper::Error) -> bool {
    cause(error).filter(|cause| cause.is_remote()).is_some_and(|cause| {
        let reason = cause.reason();
        reason == Some(h2::Reason::REFUSED_STREAM)
            || (cause.is_go_away() && reason == Some(h2::Reason::NO_ERROR))
    })
}

fn cause(error: &hyper::Error) -> Option<&h2::Error> {
    error.source()?.downcast_ref()
}
