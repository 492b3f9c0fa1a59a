//! Retry policy for registry requests: exponential backoff and `Retry-After`.

use std::time::Duration;

use swarm_http_client::StatusCode;
use swarm_throttle::Backoff;
use tokio::time::Instant;

use crate::error::{ImageError, Result};

/// Delays between the attempts of a request.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));
/// Number of retries that every request gets, however long its attempts take.
const MIN_RETRIES: u32 = 3;
/// Maximum `Retry-After` delay to honor. Longer delays are reported as errors because a client is
/// waiting for the image.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

/// The consecutive failures of one request.
pub struct Retries {
    failures: u32,
    /// Time until which an outage is waited out.
    deadline: Instant,
}

impl Retries {
    /// Allows a few retries, and further ones during an outage of up to `tolerance`.
    pub fn new(tolerance: Duration) -> Self {
        Self { failures: 0, deadline: Instant::now() + tolerance }
    }

    /// Waits until the next attempt is due, or returns `error` if there must be none.
    pub async fn wait(&mut self, error: ImageError) -> Result<()> {
        let Some(delay) = self.next_delay(&error) else { return Err(error) };
        tracing::debug!(%error, ?delay, "retrying a registry request");
        tokio::time::sleep(delay).await;
        Ok(())
    }

    fn next_delay(&mut self, error: &ImageError) -> Option<Duration> {
        self.failures += 1;
        let mut delay = BACKOFF.delay(self.failures);
        if let ImageError::Busy { retry_after: Some(requested), .. } = *error {
            if requested > MAX_RETRY_AFTER {
                return None;
            }
            delay = delay.max(requested);
        }

        let is_tolerated = error.is_outage() && Instant::now() + delay <= self.deadline;
        (self.failures <= MIN_RETRIES || is_tolerated).then_some(delay)
    }
}

/// Returns whether a later request may get another status. This includes the statuses from 520 with
/// which CDNs report a failure of their origin.
pub fn is_temporary(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502..=504 | 520..=524)
}

/// Sends a request, and retries it a few times while the registry is busy or drops the connection.
pub async fn while_busy<T, F: Future<Output = Result<T>>>(
    mut request: impl FnMut() -> F,
) -> Result<T> {
    let mut retries = Retries::new(Duration::ZERO);
    loop {
        let error = match request().await {
            Err(error) if error.is_transient() => error,
            result => return result,
        };
        retries.wait(error).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the time of each attempt of a request that always fails, in milliseconds of
    /// simulated time.
    async fn attempt_times(error: impl Fn() -> ImageError) -> Vec<u128> {
        let (start, mut times) = (tokio::time::Instant::now(), Vec::new());
        let request = || {
            times.push(start.elapsed().as_millis());
            std::future::ready(Err::<(), _>(error()))
        };
        while_busy(request).await.unwrap_err();
        times
    }

    #[tokio::test(start_paused = true)]
    async fn busy_registry_backs_off_exponentially() {
        let busy = |seconds: Option<u64>| ImageError::Busy {
            registry: String::new(),
            reference: String::new(),
            reason: String::new(),
            retry_after: seconds.map(Duration::from_secs),
        };
        assert_eq!(attempt_times(|| busy(None)).await, [0, 500, 1500, 3500]);
        assert_eq!(attempt_times(|| busy(Some(1))).await, [0, 1000, 2000, 4000]);
        assert_eq!(attempt_times(|| busy(Some(3600))).await, [0]);
        assert_eq!(attempt_times(|| ImageError::Interrupted).await, [0]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_outage_is_waited_out() {
        async fn seconds_until_failure(error: fn() -> ImageError) -> u64 {
            let start = Instant::now();
            let mut retries = Retries::new(Duration::from_secs(60));
            while retries.wait(error()).await.is_ok() {}
            start.elapsed().as_secs()
        }

        let timeout = || ImageError::Timeout { registry: String::new(), reference: String::new() };
        assert_eq!(seconds_until_failure(timeout).await, 55);
        assert_eq!(seconds_until_failure(|| ImageError::Interrupted).await, 3);
    }
}
