//! Retry policy for registry requests: exponential backoff and `Retry-After`.

use std::time::Duration;

use reqwest::header::{HeaderMap, RETRY_AFTER};

use crate::error::{ImageError, Result};

/// Maximum number of attempts per request.
const MAX_ATTEMPTS: u32 = 4;
/// Initial retry delay. Doubles after each attempt.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
/// Maximum `Retry-After` delay to honor. Longer delays are reported as errors because a client is waiting for the image.
pub const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

/// Sleeps before the next attempt. Returns `error` if it is not retryable or the attempts are exhausted.
pub async fn backoff(error: ImageError, failures: &mut u32) -> Result<()> {
    let Some(delay) = retry_delay(&error, *failures) else { return Err(error) };
    tracing::debug!(%error, ?delay, "registry is busy; retrying");
    *failures += 1;
    tokio::time::sleep(delay).await;
    Ok(())
}

fn retry_delay(error: &ImageError, failures: u32) -> Option<Duration> {
    let ImageError::Busy { retry_after, .. } = error else { return None };
    let requested = retry_after.unwrap_or_default();
    let delay = requested.max(INITIAL_BACKOFF * 2_u32.pow(failures));
    (failures + 1 < MAX_ATTEMPTS && requested <= MAX_RETRY_AFTER).then_some(delay)
}

/// Parses the `Retry-After` header. The HTTP date form is not supported because registries use seconds.
pub fn parse_retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    text.trim().parse().ok().map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_registry_backs_off_exponentially() {
        let busy = |seconds: Option<u64>| ImageError::Busy {
            registry: String::new(),
            reference: String::new(),
            reason: String::new(),
            retry_after: seconds.map(Duration::from_secs),
        };
        let delays =
            |seconds| (0..MAX_ATTEMPTS).map(|n| retry_delay(&busy(seconds), n)).collect::<Vec<_>>();
        let millis = |n| Some(Duration::from_millis(n));
        assert_eq!(delays(None), [millis(500), millis(1000), millis(2000), None]);
        assert_eq!(delays(Some(1)), [millis(1000), millis(1000), millis(2000), None]);
        assert_eq!(delays(Some(3600))[0], None);
        assert_eq!(retry_delay(&ImageError::Interrupted, 0), None);
    }
}
