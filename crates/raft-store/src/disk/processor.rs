//! A processor that others keep busy: what is to run on it is late.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A simulated processor. Copies share it.
#[derive(Clone, Default)]
pub struct Processor(Arc<AtomicU64>);

impl Processor {
    /// From now on whoever wakes on it is late by this time.
    pub fn set_delay(&self, delay: Duration) {
        self.0.store(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// How late it is now.
    pub fn wakeup_delay(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
}
