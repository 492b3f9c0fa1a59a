//! Simulated network conditions.

use std::collections::BTreeSet;
use std::time::Duration;

/// Partitions, loss and latency of the network.
#[derive(Debug, Clone, PartialEq)]
pub struct Conditions {
    /// Directed links (from, to) that drop all messages.
    pub cut: BTreeSet<(usize, usize)>,
    /// Probability that a message is lost.
    pub loss: f64,
    /// Probability that a message is duplicated.
    pub duplication: f64,
    /// Probability of a latency spike of up to `max_spike`.
    pub spike: f64,
    pub max_spike: Duration,
    /// Normal latency range in milliseconds.
    pub latency_ms: (u64, u64),
}

impl Default for Conditions {
    fn default() -> Self {
        let (cut, max_spike) = (BTreeSet::new(), Duration::from_millis(1500));
        Self { cut, loss: 0.0, duplication: 0.0, spike: 0.0, max_spike, latency_ms: (1, 4) }
    }
}

impl Conditions {
    /// Cuts all links between the two groups, in both directions.
    pub fn partition(&mut self, one: &[usize], other: &[usize]) {
        for a in one {
            for b in other {
                self.cut.insert((*a, *b));
                self.cut.insert((*b, *a));
            }
        }
    }

    /// Restores all links and the default conditions.
    pub fn heal(&mut self) {
        *self = Self::default();
    }
}
