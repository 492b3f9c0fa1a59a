//! Polling helpers. No other test code sleeps.

use std::fmt::Debug;
use std::thread::park_timeout;
use std::time::{Duration, Instant};

/// Bounds of the interval between checks of a condition. Most checks start a process, so the
/// interval grows with the time waited, which keeps a waiting test from taking CPU time from the
/// others.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(400);
/// Divisor of the time waited that gives the interval.
const POLL_DIVISOR: u32 = 4;
/// Timeout for anything that is expected to happen. It only detects hangs, so it is long enough for
/// a busy machine.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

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
            Err(_) => {
                let interval = start.elapsed() / POLL_DIVISOR;
                park_timeout(interval.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL));
            }
        }
    }
}
