//! How well the network between the hosts works.

use std::collections::BTreeSet;
use std::time::Duration;

/// How well messages get through.
#[derive(Debug, Clone, PartialEq)]
pub struct Conditions {
    /// From, to: nothing gets through.
    pub cut: BTreeSet<(usize, usize)>,
    /// Probability that a message is lost.
    pub loss: f64,
    /// Probability that a message comes a second time.
    pub duplication: f64,
    /// Probability that a message takes long, up to the longest.
    pub spike: f64,
    pub max_spike: Duration,
    /// What a message usually takes, milliseconds.
    pub latency_ms: (u64, u64),
}

impl Default for Conditions {
    fn default() -> Self {
        let (cut, max_spike) = (BTreeSet::new(), Duration::from_millis(1500));
        Self { cut, loss: 0.0, duplication: 0.0, spike: 0.0, max_spike, latency_ms: (1, 4) }
    }
}

impl Conditions {
    /// Cuts every link between the two sides.
    pub fn partition(&mut self, one: &[usize], other: &[usize]) {
        for a in one {
            for b in other {
                self.cut.insert((*a, *b));
                self.cut.insert((*b, *a));
            }
        }
    }

    /// All links work again, and well.
    pub fn heal(&mut self) {
        *self = Self::default();
    }
}
