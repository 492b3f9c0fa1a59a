//! Byte streams between a client and a task: TLS passthrough and upgraded connections.

use std::io;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::backend::Lease;
use super::timeouts::Timer;

/// A connection to a task. It counts as an active request until it is dropped.
pub struct Tunnel {
    stream: TcpStream,
    /// Data that has already been read from the task.
    received: Bytes,
    idle_timeout: Duration,
    _lease: Lease,
}

impl Tunnel {
    pub(super) fn new(
        stream: TcpStream,
        received: Bytes,
        mut lease: Lease,
        idle_timeout: Duration,
    ) -> Self {
        lease.flush();
        Self { stream, received, idle_timeout, _lease: lease }
    }

    /// Copies in both directions until both have ended or the idle timeout expires.
    /// The end of one direction is forwarded as a half close.
    pub async fn run<S>(mut self, mut client: S) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let idle_timeout = self.idle_timeout;
        let mut copy = pin!(self.copy(&mut client));
        let mut timer = Timer::default();
        let mut deadline = Instant::now() + idle_timeout;
        let timed_out = |()| Err(io::Error::from(io::ErrorKind::TimedOut));
        std::future::poll_fn(|cx| {
            if timer.poll_until(cx, deadline).is_pending() {
                // Any other wake-up means that one of the sockets can make progress.
                if let Poll::Ready(result) = copy.as_mut().poll(cx) {
                    return Poll::Ready(result);
                }
                deadline = Instant::now() + idle_timeout;
            }
            timer.poll_until(cx, deadline).map(timed_out)
        })
        .await
    }

    async fn copy<S>(&mut self, client: &mut S) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        client.write_all(&std::mem::take(&mut self.received)).await?;
        client.flush().await?;
        tokio::io::copy_bidirectional(client, &mut self.stream).await?;
        Ok(())
    }
}
