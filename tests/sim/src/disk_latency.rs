//! Simulated disk write latency.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Latency profile of the hosts' disks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DiskLatency {
    /// Latency varies between disks, with occasional long stalls.
    #[default]
    Uneven,
    /// No stalls.
    Even,
    /// Consistently slow, as if shared with other writers.
    Busy,
}

impl DiskLatency {
    /// Returns a generator of write latencies for one disk.
    pub fn sampler(self, rng: &mut StdRng) -> Box<dyn FnMut() -> Duration + Send> {
        let max_millis = rng.random_range(1..8_u64);
        let mut disk_rng = StdRng::seed_from_u64(rng.random());
        Box::new(move || {
            let millis = match (self, disk_rng.random_range(0..200)) {
                (Self::Uneven, 0) => disk_rng.random_range(50..1500),
                (Self::Uneven | Self::Even, _) => disk_rng.random_range(1..=max_millis),
                (Self::Busy, _) => disk_rng.random_range(100..600),
            };
            Duration::from_millis(millis)
        })
    }
}
