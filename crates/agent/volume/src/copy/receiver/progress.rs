//! Progress events of the receiver.

use std::time::{Duration, Instant};

use crate::control::Control;
use crate::copy::walk::PAGE_SIZE;
use crate::job::Event;

/// Minimum time between events during a round.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// Share of the source that one round has copied or compared. The reported value never decreases.
pub struct Progress<'a> {
    control: &'a Control,
    total_bytes: u64,
    round_bytes: u64,
    reported_bytes: u64,
    reported_at: Instant,
}

impl<'a> Progress<'a> {
    /// Reports the total.
    pub fn start(control: &'a Control, total_bytes: u64) -> Self {
        control.emit(&Event::Progress { done_bytes: 0, total_bytes });
        Self {
            control,
            total_bytes,
            round_bytes: 0,
            reported_bytes: 0,
            reported_at: Instant::now(),
        }
    }

    /// Starts a new round.
    pub fn restart(&mut self) {
        self.round_bytes = 0;
    }

    /// Records file contents that were copied or compared.
    pub fn advance(&mut self, bytes: u64) {
        self.round_bytes = self.round_bytes.saturating_add(bytes.next_multiple_of(PAGE_SIZE));
        if self.reported_at.elapsed() >= REPORT_INTERVAL {
            self.report(self.round_bytes.min(self.total_bytes));
        }
    }

    /// Records the end of a round.
    pub fn complete(&mut self) {
        self.report(self.total_bytes);
    }

    fn report(&mut self, done_bytes: u64) {
        if done_bytes > self.reported_bytes {
            self.reported_bytes = done_bytes;
            self.reported_at = Instant::now();
            self.control.emit(&Event::Progress { done_bytes, total_bytes: self.total_bytes });
        }
    }
}
