//! Limits the rate at which an address can guess the secret of a webhook. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use swarm_throttle::{Rate, RateLimiter};

const FAILURE_RATE: Rate = Rate { burst: 20, interval: Duration::from_millis(500) };
/// Maximum number of tracked addresses. Further addresses are limited only by the listener's
/// connection and CPU budgets.
const MAX_ADDRESSES: usize = 4096;

/// The recent invalid requests of each address.
#[derive(Default)]
pub struct FailureLimiter(BTreeMap<IpAddr, RateLimiter<Instant>>);

impl FailureLimiter {
    pub fn is_blocked(&self, source: IpAddr, now: Instant) -> bool {
        self.0.get(&source).is_some_and(|limiter| !limiter.retry_after(FAILURE_RATE, now).is_zero())
    }

    /// Counts an invalid request.
    pub fn record(&mut self, source: IpAddr, now: Instant) {
        if self.0.len() >= MAX_ADDRESSES {
            self.0.retain(|_, limiter| !limiter.is_idle(now));
        }

        if self.0.len() < MAX_ADDRESSES || self.0.contains_key(&source) {
            self.0.entry(source).or_default().try_acquire(FAILURE_RATE, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_requests_block_only_their_address() {
        let mut limiter = FailureLimiter::default();
        let now = Instant::now();
        let [attacker, server] = [[192u8, 0, 2, 1], [192, 0, 2, 2]].map(IpAddr::from);
        for _ in 0..FAILURE_RATE.burst {
            limiter.record(attacker, now);
        }

        assert!(limiter.is_blocked(attacker, now));
        assert!(!limiter.is_blocked(server, now));
        assert!(!limiter.is_blocked(attacker, now + FAILURE_RATE.interval));
    }
}
