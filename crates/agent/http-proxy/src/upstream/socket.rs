//! TCP connections to tasks.

use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::stream::Stream;

/// Time without traffic before the first keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_PROBES: u32 = 5;
/// Time for which data may remain unacknowledged. Equal to the time that the keepalive probes take.
const USER_TIMEOUT_MILLIS: u32 = 10_000;

/// Method by which a connection detects that the node of its task has failed. All connections send
/// keepalive probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// The connection also fails if data is not acknowledged. Without this, the kernel retransmits
    /// for 15 minutes.
    Strict,
    /// For transfers that the task may pause by not reading, which `TCP_USER_TIMEOUT` would abort.
    AllowBackpressure,
}

/// Opens a connection.
pub async fn connect(
    address: SocketAddr,
    liveness: Liveness,
    timeout: Duration,
) -> io::Result<TcpStream> {
    let stream = tokio::time::timeout(timeout, TcpStream::connect(address)).await??;

    stream.set_nodelay(true)?;
    sockopt::set_tcp_keepidle(&stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(&stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(&stream, KEEPALIVE_PROBES)?;
    sockopt::set_socket_keepalive(&stream, true)?;
    if liveness == Liveness::Strict {
        sockopt::set_tcp_user_timeout(&stream, USER_TIMEOUT_MILLIS)?;
    }

    Ok(stream)
}

/// Returns whether a connection failed because the proxy has run out of a resource.
pub fn is_local_error(error: &io::Error) -> bool {
    const LOCAL: [Errno; 5] =
        [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::NOBUFS, Errno::ADDRNOTAVAIL];
    Errno::from_io_error(error).is_some_and(|errno| LOCAL.contains(&errno))
}

/// A connection whose failure only the reading side reports. A task can respond and close before it
/// has read the whole request, and the error of the next write must not preempt that response.
pub struct TaskStream(pub Stream);

/// Stalls a write to a closed connection. The pending read ends the exchange, and wakes the caller.
fn stall_if_closed<T>(poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
    match poll {
        Poll::Ready(Err(error))
            if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) =>
        {
            Poll::Pending
        }
        poll => poll,
    }
}

impl AsyncRead for TaskStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for TaskStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        stall_if_closed(Pin::new(&mut self.0).poll_write(cx, data))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        stall_if_closed(Pin::new(&mut self.0).poll_write_vectored(cx, data))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // With TLS, a flush writes too.
        stall_if_closed(Pin::new(&mut self.0).poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
