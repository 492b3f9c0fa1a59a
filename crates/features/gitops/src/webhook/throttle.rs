//! Rate limits of the webhook. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

/// Minimum time between the polls that one manager requests for a stack. Each request is a Raft write.
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);
/// Number of invalid requests after which an address is blocked until the end of the window.
const MAX_FAILURES: u32 = 20;
const FAILURE_WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of tracked addresses. Further addresses are limited only by the listener's connection and CPU budgets.
const MAX_ADDRESSES: usize = 4096;

/// Combines the valid requests for each stack. Every request is followed by a poll, so that no push is missed.
#[derive(Default)]
pub struct Coalescer(BTreeMap<String, Instant>);

impl Coalescer {
    /// Returns the time at which to request a poll, or `None` if one is already scheduled.
    pub fn schedule(&mut self, stack: &str, now: Instant) -> Option<Instant> {
        self.0.retain(|_, latest| *latest + REQUEST_INTERVAL > now);
        let next = match self.0.get(stack) {
            Some(latest) if *latest > now => return None,
            Some(latest) => *latest + REQUEST_INTERVAL,
            None => now,
        };
        self.0.insert(stack.to_owned(), next);
        Some(next)
    }
}

/// Limits the rate at which an address can guess a secret.
#[derive(Default)]
pub struct FailureLimiter {
    window_end: Option<Instant>,
    counts: BTreeMap<IpAddr, u32>,
}

impl FailureLimiter {
    pub fn is_blocked(&self, source: IpAddr, now: Instant) -> bool {
        self.window_end.is_some_and(|end| now < end)
            && self.counts.get(&source).is_some_and(|count| *count >= MAX_FAILURES)
    }

    /// Counts an invalid request.
    pub fn record(&mut self, source: IpAddr, now: Instant) {
        if self.window_end.is_none_or(|end| now >= end) {
            *self = Self { window_end: Some(now + FAILURE_WINDOW), counts: BTreeMap::new() };
        }
        if self.counts.len() < MAX_ADDRESSES || self.counts.contains_key(&source) {
            *self.counts.entry(source).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_causes_one_immediate_and_one_trailing_poll() {
        let (mut coalescer, start) = (Coalescer::default(), Instant::now());
        let times: Vec<_> = (0..100).filter_map(|_| coalescer.schedule("shop", start)).collect();
        assert_eq!(times, [start, start + REQUEST_INTERVAL]);
        assert_eq!(coalescer.schedule("blog", start), Some(start));
        let later = start + REQUEST_INTERVAL * 2;
        assert_eq!(coalescer.schedule("shop", later), Some(later));
    }

    #[test]
    fn invalid_requests_block_only_their_address() {
        let (mut limiter, now) = (FailureLimiter::default(), Instant::now());
        let [attacker, server] = [[192u8, 0, 2, 1], [192, 0, 2, 2]].map(IpAddr::from);
        (0..MAX_FAILURES).for_each(|_| limiter.record(attacker, now));
        assert!(limiter.is_blocked(attacker, now) && !limiter.is_blocked(server, now));
        assert!(!limiter.is_blocked(attacker, now + FAILURE_WINDOW));
    }
}
