//! How long writes to a host's disk take.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// What the hosts' disks are like.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DiskLatency {
    /// They differ, and each is very slow now and then.
    #[default]
    Uneven,
    /// None is ever slow.
    Even,
    /// Others write to them all the time.
    Busy,
}

impl DiskLatency {
    /// The times that the writes to one disk take, one after the other.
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
