//! Measures for how long a value has stayed the same, on the monotonic clock of this leader.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The latest value, and the time at which it was first observed.
pub(crate) struct Stopwatch<T>(Mutex<Option<(T, Instant)>>);

impl<T: Clone + PartialEq> Stopwatch<T> {
    pub fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns the time for which every call has had this value.
    pub fn observe(&self, value: &T) -> Duration {
        let mut latest = self.0.lock();
        latest.take_if(|(previous, _)| *previous != *value);
        latest.get_or_insert_with(|| (value.clone(), Instant::now())).1.elapsed()
    }

    /// Returns the latest value.
    pub fn value(&self) -> Option<T> {
        self.0.lock().as_ref().map(|(value, _)| value.clone())
    }
}
