//! Rate-limited progress events.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::control::Control;
use crate::job::Event;

/// Minimum time between events.
const INTERVAL: Duration = Duration::from_millis(250);

/// Counter of processed bytes.
pub struct Progress {
    control: Control,
    total_bytes: u64,
    /// Processed bytes, and the earliest time of the next event.
    state: Mutex<(u64, Instant)>,
}

impl Progress {
    /// Creates a counter that starts at zero.
    pub fn new(control: &Control, total_bytes: u64) -> Self {
        Self { control: control.clone(), total_bytes, state: Mutex::new((0, Instant::now())) }
    }

    /// Counts processed bytes.
    pub fn add(&self, bytes: usize) {
        let (done_bytes, due_at) = &mut *self.state.lock();
        *done_bytes += bytes as u64;

        let now = Instant::now();
        if now >= *due_at {
            *due_at = now + INTERVAL;
            let total_bytes = self.total_bytes.max(*done_bytes);
            self.control.emit(&Event::Progress { done_bytes: *done_bytes, total_bytes });
        }
    }
}
