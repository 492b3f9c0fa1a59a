//! Simulated network conditions.

use std::collections::BTreeSet;
use std::time::Duration;

/// Partitions, loss and latency of the network.
#[derive(Debug, Clone, PartialEq)]
pub struct NetworkConditions {
    /// Directed links (from, to) that drop all messages.
    pub cut_links: BTreeSet<(usize, usize)>,
    /// Directed pairs (from, to) for which a firewall drops connections. Calls in the other
    /// direction still get their responses.
    pub blocked_connections: BTreeSet<(usize, usize)>,
    /// Probability that a message is lost without a trace, as when its connection breaks.
    pub loss_rate: f64,
    /// Probability that a packet is lost. TCP retransmits it, so the message is only late.
    pub packet_loss_rate: f64,
    /// Probability that a message is duplicated.
    pub duplication_rate: f64,
    /// Probability of a latency spike of up to `max_spike`.
    pub spike_rate: f64,
    pub max_spike: Duration,
    /// Normal latency range in milliseconds.
    pub latency_ms: (u64, u64),
}

impl Default for NetworkConditions {
    fn default() -> Self {
        Self {
            cut_links: BTreeSet::new(),
            blocked_connections: BTreeSet::new(),
            loss_rate: 0.0,
            packet_loss_rate: 0.0,
            duplication_rate: 0.0,
            spike_rate: 0.0,
            max_spike: Duration::from_millis(1500),
            latency_ms: (1, 4),
        }
    }
}

impl NetworkConditions {
    /// Cuts all links between the two groups, in both directions.
    pub fn partition(&mut self, one: &[usize], other: &[usize]) {
        for a in one {
            for b in other {
                self.cut_links.insert((*a, *b));
                self.cut_links.insert((*b, *a));
            }
        }
    }

    /// Restores all links and the default conditions.
    pub fn heal(&mut self) {
        *self = Self::default();
    }
}
