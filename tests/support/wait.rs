//! Waits for conditions. No other part of the tests sleeps.

use std::fmt::Debug;
use std::thread::park_timeout;
use std::time::{Duration, Instant};

/// Pause between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a condition may take, which is enough on a busy machine.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `condition` is met. Panics with its last result after the deadline.
pub fn eventually<T: Debug>(description: &str, condition: impl FnMut() -> Result<T, String>) -> T {
    eventually_within(DEFAULT_TIMEOUT, description, condition)
}

/// Like [`until`], with another deadline.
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
                panic!("{description}: not within {timeout:?}; last seen: {last}")
            }
            Err(_) => park_timeout(POLL_INTERVAL),
        }
    }
}
