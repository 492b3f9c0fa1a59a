//! A client's socket. The task that serves it and the task that supervises it share it, on the same
//! thread.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::net::{Shutdown, sockopt};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::watchdog::Activity;

/// Maximum time for which data is discarded after the last response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// A socket and the activity on it.
#[derive(Debug)]
pub struct Socket {
    state: Mutex<State>,
    /// Protects the connection from eviction while it is set.
    is_busy: Arc<AtomicBool>,
    released: Notify,
}

#[derive(Debug)]
struct State {
    stream: TcpStream,
    activity: Activity,
    is_aborted: bool,
    has_peer_closed: bool,
}

impl Socket {
    pub fn new(stream: TcpStream, is_busy: Arc<AtomicBool>) -> Arc<Self> {
        let activity = Activity::default();
        let state = State { stream, activity, is_aborted: false, has_peer_closed: false };
        Arc::new(Self { state: Mutex::new(state), is_busy, released: Notify::new() })
    }

    /// Reads or changes the activity.
    pub fn update<R>(&self, change: impl FnOnce(&mut Activity) -> R) -> R {
        let activity = &mut self.state.lock().activity;
        let result = change(activity);
        self.is_busy.store(activity.is_busy(), Ordering::Relaxed);
        result
    }

    /// Waits until the [`ClientStream`] is dropped, which for an upgraded connection is at the end
    /// of the tunnel.
    pub async fn released(&self) {
        self.released.notified().await;
    }

    /// Causes pending and future operations to fail.
    pub fn abort(&self) {
        let mut state = self.state.lock();
        state.is_aborted = true;

        // Both calls fail only if the connection is already closed.
        if state.activity.is_write_blocked {
            // Otherwise, the kernel would keep the unsent data after the socket is closed.
            let _ = sockopt::set_socket_linger(&state.stream, Some(Duration::ZERO));
        }
        let _ = rustix::net::shutdown(&state.stream, Shutdown::Both);
    }

    /// Discards data until the client closes its side. Closing a socket with unread data sends a
    /// reset, which can destroy an error response before the client has read it (RFC 9112, section
    /// 9.6).
    pub async fn linger(self: Arc<Self>) {
        if self.state.lock().has_peer_closed {
            return;
        }

        let mut stream = ClientStream::new(self);
        if stream.shutdown().await.is_ok() {
            let mut sink = tokio::io::sink();
            let discard = tokio::io::copy(&mut stream, &mut sink);
            let _ = tokio::time::timeout(LINGER_TIMEOUT, discard).await;
        }
    }

    fn poll_write(
        &self,
        write: impl FnOnce(Pin<&mut TcpStream>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let mut state = self.state.lock();
        let poll = write(Pin::new(&mut state.stream));
        let activity = &mut state.activity;
        if activity.is_write_blocked != poll.is_pending() {
            activity.is_write_blocked = poll.is_pending();
            activity.progress += 1;
            self.is_busy.store(activity.is_busy(), Ordering::Relaxed);
        }
        poll
    }
}

/// The byte stream of a [`Socket`].
#[derive(Debug)]
pub struct ClientStream {
    socket: Arc<Socket>,
    unread: Bytes,
}

impl ClientStream {
    pub fn new(socket: Arc<Socket>) -> Self {
        Self { socket, unread: Bytes::new() }
    }

    /// Makes the next reads return `data`. May be called only once.
    pub fn unread(&mut self, data: Bytes) {
        self.unread = data;
    }
}

impl Drop for ClientStream {
    fn drop(&mut self) {
        self.socket.released.notify_one();
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.unread.is_empty() {
            let length = this.unread.len().min(buffer.remaining());
            buffer.put_slice(&this.unread.split_to(length));
            return Poll::Ready(Ok(()));
        }

        let mut state = this.socket.state.lock();
        if state.is_aborted {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }

        let remaining = buffer.remaining();
        let result = ready!(Pin::new(&mut state.stream).poll_read(cx, buffer));
        if buffer.remaining() < remaining {
            state.activity.has_received = true;
        } else if remaining > 0 {
            state.has_peer_closed = true;
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.socket.poll_write(|stream| stream.poll_write(cx, data))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket.poll_write(|stream| match data {
            // `send` is cheaper than `writev`, which passes through the file layer.
            [single] => stream.poll_write(cx, single),
            _ => stream.poll_write_vectored(cx, data),
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.socket.state.lock();
        Pin::new(&mut state.stream).poll_shutdown(cx)
    }
}
