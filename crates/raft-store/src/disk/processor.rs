//! Simulated CPU contention that delays wakeups.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Simulated CPU. Clones share the same state.
#[derive(Clone, Default)]
pub struct SimulatedCpu(Arc<AtomicU64>);

impl SimulatedCpu {
    /// Sets the delay that is added to every wakeup.
    pub fn set_delay(&self, delay: Duration) {
        self.0.store(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns the current wakeup delay.
    pub fn wakeup_delay(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
}
