//! Byte streams between a client and a task: TLS passthrough and upgraded connections.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::time::Instant;

use super::backend::Lease;
use super::stream::Stream;
use super::timeouts::Timer;

/// Maximum idle time after one direction has ended. A peer that ignores the end would otherwise
/// keep the service awake.
const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to a task. It counts as an active request until it is dropped.
pub struct Tunnel {
    stream: Stream,
    /// Data that has already been read from the task.
    received: Bytes,
    idle_timeout: Duration,
    _lease: Lease,
}

impl Tunnel {
    pub(super) fn new(
        stream: Stream,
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
        let is_half_closed = AtomicBool::new(false);
        let mut copy = pin!(self.copy(&mut client, &is_half_closed));
        let mut timer = Timer::default();
        let mut deadline = Instant::now() + idle_timeout;

        std::future::poll_fn(|cx| {
            if timer.poll_until(cx, deadline).is_pending() {
                // Any other wake-up means that one of the sockets can make progress.
                if let Poll::Ready(result) = copy.as_mut().poll(cx) {
                    return Poll::Ready(result);
                }
                let timeout = if is_half_closed.load(Ordering::Relaxed) {
                    idle_timeout.min(HALF_CLOSED_TIMEOUT)
                } else {
                    idle_timeout
                };
                deadline = Instant::now() + timeout;
            }
            timer.poll_until(cx, deadline).map(|()| Err(io::ErrorKind::TimedOut.into()))
        })
        .await
    }

    async fn copy<S>(&mut self, client: &mut S, is_half_closed: &AtomicBool) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        client.write_all(&std::mem::take(&mut self.received)).await?;
        client.flush().await?;

        let (client_reader, client_writer) = tokio::io::split(client);
        let (task_reader, task_writer) = tokio::io::split(&mut self.stream);
        let upload = forward(client_reader, task_writer, is_half_closed);
        let download = forward(task_reader, client_writer, is_half_closed);
        tokio::try_join!(upload, download)?;
        Ok(())
    }
}

/// Copies one direction, and then sets `has_ended` and shuts down `writer`.
async fn forward<R, W>(mut reader: R, mut writer: W, has_ended: &AtomicBool) -> io::Result<()>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    tokio::io::copy(&mut reader, &mut writer).await?;
    has_ended.store(true, Ordering::Relaxed);
    writer.shutdown().await
}
