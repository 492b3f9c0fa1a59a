//! Polling helpers. No other test code sleeps.

use std::fmt::Debug;
use std::thread::park_timeout;
use std::time::{Duration, Instant};

/// Interval between checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Default timeout, long enough for a busy machine.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Polls `condition` until it returns `Ok`. Panics with the last error on timeout.
pub fn eventually<T: Debug>(description: &str, condition: impl FnMut() -> Result<T, String>) -> T {
    eventually_within(DEFAULT_TIMEOUT, description, condition)
}

/// Like [`eventually`], but with a custom timeout.
pub fn eventually_within<T: Debug>(
    timeout: Duration,
    description: &str,
    mut condition: impl FnMut() -> Result<T, String>,
) -> T {
    let start = Instant::now();
    loop {
        match condition() {
            Ok(value) => return value,
            Err(last) if start.elapsed() > timeout => {
                panic!("{description}: timed out after {timeout:?}; last result: {last}")
            }
            Err(_) => park_timeout(POLL_INTERVAL),
        }
    }
}
