//! Retry policy for registry requests: exponential backoff and `Retry-After`.

use std::time::Duration;

use swarm_throttle::Backoff;

use crate::error::{ImageError, Result};

/// Delays between the attempts of a request.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(2));
const MAX_RETRIES: usize = 3;
/// Maximum `Retry-After` delay to honor. Longer delays are reported as errors because a client is
/// waiting for the image.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

/// Sends a request, and retries it while the registry is busy.
pub async fn while_busy<T, F: Future<Output = Result<T>>>(
    mut request: impl FnMut() -> F,
) -> Result<T> {
    let mut delays = BACKOFF.delays().take(MAX_RETRIES);
    loop {
        let error = match request().await {
            Err(error @ ImageError::Busy { .. }) => error,
            result => return result,
        };

        let Some(delay) = apply_retry_after(&error, delays.next()) else { return Err(error) };
        tracing::debug!(%error, ?delay, "registry is busy; retrying");
        tokio::time::sleep(delay).await;
    }
}

/// Extends a backoff delay to the one that the registry requested. Returns `None` if the request
/// must not be retried.
pub fn apply_retry_after(error: &ImageError, delay: Option<Duration>) -> Option<Duration> {
    let ImageError::Busy { retry_after: Some(requested), .. } = *error else { return delay };
    if requested > MAX_RETRY_AFTER {
        return None;
    }
    Some(delay?.max(requested))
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
}
