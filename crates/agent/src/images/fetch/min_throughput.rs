//! The speed at which another node must send an image. Slower nodes are given up, because they may hang or delay others on
//! purpose.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use tokio::time::{Instant, timeout_at};

/// A number of bytes that must arrive within each period.
#[derive(Debug, Clone, Copy)]
pub struct MinThroughput {
    bytes: usize,
    period: Duration,
}

impl MinThroughput {
    /// Nodes of the same site are much faster than this. Slower nodes are asked only after the registry.
    pub const FAST: MinThroughput =
        MinThroughput { bytes: 4 << 20, period: Duration::from_secs(4) };
    /// Even a slow connection between two sites reaches this.
    pub const SLOW: MinThroughput =
        MinThroughput { bytes: 256 << 10, period: Duration::from_secs(10) };

    /// Passes `chunks` on, and ends with an error if they arrive too slowly.
    pub fn enforce<S>(self, chunks: S) -> impl Stream<Item = io::Result<Bytes>> + Unpin
    where
        S: Stream<Item = io::Result<Bytes>> + Unpin,
    {
        let start = (chunks, 0, Instant::now() + self.period);
        let next = move |(mut chunks, mut received, mut deadline): (S, usize, Instant)| async move {
            let Ok(next) = timeout_at(deadline, chunks.next()).await else {
                return Err(self.timeout_error());
            };
            let Some(chunk) = next.transpose()? else { return Ok(None) };
            received += chunk.len();
            if received >= self.bytes {
                (received, deadline) = (0, Instant::now() + self.period);
            }
            Ok(Some((chunk, (chunks, received, deadline))))
        };
        Box::pin(stream::try_unfold(start, next))
    }

    fn timeout_error(self) -> io::Error {
        let MinThroughput { bytes, period } = self;
        let message = format!("it sends less than {} KiB in {} s", bytes >> 10, period.as_secs());
        io::Error::new(io::ErrorKind::TimedOut, message)
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;

    use super::*;

    /// The number of bytes that arrive if `count` chunks of `size` bytes are sent, one each second.
    async fn bytes_received(
        throughput: MinThroughput,
        size: usize,
        count: usize,
    ) -> io::Result<usize> {
        let chunks = stream::iter(0..count).then(move |_| async move {
            tokio::time::advance(Duration::from_secs(1)).await;
            Ok(Bytes::from(vec![0; size]))
        });
        throughput
            .enforce(Box::pin(chunks))
            .try_fold(0, |sum, chunk| async move { Ok(sum + chunk.len()) })
            .await
    }

    #[tokio::test(start_paused = true)]
    async fn aborts_only_transfers_below_minimum_throughput() {
        assert_eq!(bytes_received(MinThroughput::FAST, 2 << 20, 20).await.unwrap(), 40 << 20);
        assert_eq!(
            bytes_received(MinThroughput::SLOW, 64 << 10, 20).await.unwrap(),
            20 * (64 << 10)
        );
        for throughput in [MinThroughput::FAST, MinThroughput::SLOW] {
            let error = bytes_received(throughput, 1, 100).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn accepts_blob_smaller_than_minimum() {
        assert_eq!(bytes_received(MinThroughput::FAST, 10, 2).await.unwrap(), 20);
    }
}
