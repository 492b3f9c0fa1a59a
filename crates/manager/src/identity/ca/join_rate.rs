//! Limits how many nodes can join in a short time, so that a stolen join token cannot fill the managers' stores.

use std::time::{Duration, SystemTime};

/// Nodes that may join at once, as when a script sets up a cluster.
const BURST: u32 = 200;
/// Time between two nodes once that number is reached.
const JOIN_INTERVAL: Duration = Duration::from_millis(200);
/// Most nodes of a cluster, including those that are down. The leader then hears each of them every ten seconds.
pub const MAX_NODES: usize = 10_000;

/// Counts the nodes that joined recently.
#[derive(Default)]
pub struct JoinRate {
    /// Time at which all nodes so far would have joined, had they come one by one.
    caught_up_at: Option<SystemTime>,
}

impl JoinRate {
    /// Counts one more; tells whether it may come now.
    pub fn try_acquire(&mut self, now: SystemTime) -> bool {
        let latest = now + JOIN_INTERVAL * BURST;
        // Limits the effect of a clock that was set back.
        let start = self.caught_up_at.unwrap_or(now).clamp(now, latest);
        let fits = start + JOIN_INTERVAL <= latest;
        self.caught_up_at = Some(if fits { start + JOIN_INTERVAL } else { start });
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_burst_then_sustained_rate() {
        let mut join_rate = JoinRate::default();
        let start = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        assert!((0..BURST).all(|_| join_rate.try_acquire(start)));
        assert!(!join_rate.try_acquire(start));
        assert!(join_rate.try_acquire(start + JOIN_INTERVAL));
        assert!(!join_rate.try_acquire(start + JOIN_INTERVAL));
        let day = Duration::from_secs(24 * 3600);
        assert!(!join_rate.try_acquire(start - day), "the clock was set back");
        assert!(join_rate.try_acquire(start - day + JOIN_INTERVAL));
        assert!((0..BURST).all(|_| join_rate.try_acquire(start + day)));
    }
}
