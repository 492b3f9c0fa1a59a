//! Combines a burst of webhook requests into few polls. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// Minimum time between the polls that one manager requests for a stack. Each request is a Raft
/// write.
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);

/// Combines the valid requests for each stack. Every request is followed by a poll, so that no push
/// is missed.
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
}
