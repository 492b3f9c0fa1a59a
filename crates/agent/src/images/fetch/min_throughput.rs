//! Minimum throughput for image transfers between nodes. Slower transfers are aborted, because the
//! peer may be hung or stalling deliberately.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use tokio::time::{Instant, timeout_at};

/// Minimum number of bytes that must be received in each period.
#[derive(Debug, Clone, Copy)]
pub struct MinThroughput {
    bytes: usize,
    period: Duration,
}

/// A stream with the state of its current period.
struct Meter<S> {
    chunks: S,
    /// Bytes received in this period.
    received: usize,
    deadline: Instant,
}

impl MinThroughput {
    /// Limit for the first attempt, far below the speed of a local network. Slower peers are tried
    /// only after the registry.
    pub const FAST: MinThroughput =
        MinThroughput { bytes: 4 << 20, period: Duration::from_secs(4) };
    /// Limit for the fallback attempt, low enough for a slow link between sites.
    pub const SLOW: MinThroughput =
        MinThroughput { bytes: 256 << 10, period: Duration::from_secs(10) };

    /// Wraps `chunks` in a stream that fails if the throughput falls below the minimum.
    pub fn enforce<S>(self, chunks: S) -> impl Stream<Item = io::Result<Bytes>> + Unpin
    where
        S: Stream<Item = io::Result<Bytes>> + Unpin,
    {
        let meter = Meter { chunks, received: 0, deadline: Instant::now() + self.period };
        Box::pin(stream::try_unfold(meter, move |mut meter| async move {
            let Ok(next) = timeout_at(meter.deadline, meter.chunks.next()).await else {
                return Err(self.timeout_error());
            };
            let chunk = match next {
                Some(chunk) => chunk?,
                None => return Ok(None),
            };

            meter.received += chunk.len();
            // A new period begins as soon as the current one has received enough.
            if meter.received >= self.bytes {
                meter.received = 0;
                meter.deadline = Instant::now() + self.period;
            }
            Ok(Some((chunk, meter)))
        }))
    }

    fn timeout_error(self) -> io::Error {
        let MinThroughput { bytes, period } = self;
        let message = format!("peer sent less than {} KiB in {} s", bytes >> 10, period.as_secs());
        io::Error::new(io::ErrorKind::TimedOut, message)
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;

    use super::*;

    /// Sends `count` chunks of `size` bytes at one chunk per second and returns the number of bytes
    /// received.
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
