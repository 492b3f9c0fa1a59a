//! Tracks the batches that a protocol without acknowledgments may have lost in socket buffers.

use std::collections::VecDeque;
use std::time::Duration;

use swarm_engine::log::Position;
use tokio::time::Instant;

/// Period to send again after the receiver closed the connection. It had read everything except the
/// data in transit.
pub const CLOSE_WINDOW: Duration = Duration::from_secs(2);
/// Period to send again after any other failure. The receiver may have stopped reading long before.
pub const FAILURE_WINDOW: Duration = Duration::from_secs(60);
/// Batches within this period share an entry, which bounds the number of entries.
const RESOLUTION: Duration = Duration::from_millis(500);

/// The positions of recent batches, oldest first.
#[derive(Default)]
pub struct Unconfirmed {
    entries: VecDeque<Entry>,
}

struct Entry {
    start: Position,
    first_sent: Instant,
    last_sent: Instant,
}

impl Unconfirmed {
    /// Records that the batch at `start` was sent.
    pub fn push(&mut self, start: Position, now: Instant) {
        self.forget_before(now, FAILURE_WINDOW);
        match self.entries.back_mut().filter(|entry| now - entry.first_sent < RESOLUTION) {
            Some(entry) => entry.last_sent = now,
            None => self.entries.push_back(Entry { start, first_sent: now, last_sent: now }),
        }
    }

    /// Removes all entries. Returns the position of the oldest batch that was sent within `window`.
    pub fn take(&mut self, now: Instant, window: Duration) -> Option<Position> {
        self.forget_before(now, window);
        std::mem::take(&mut self.entries).front().map(|entry| entry.start)
    }

    fn forget_before(&mut self, now: Instant, window: Duration) {
        while self.entries.pop_front_if(|entry| now - entry.last_sent > window).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_oldest_batch_within_window() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let record_after = |seconds, window| {
            let mut unconfirmed = Unconfirmed::default();
            for record in 0..100 {
                let mut position = Position::START;
                position.record = record;
                unconfirmed.push(position, at(record));
            }
            unconfirmed.take(at(seconds), window).map(|position| position.record)
        };
        assert_eq!(record_after(100, CLOSE_WINDOW), Some(98));
        assert_eq!(record_after(100, FAILURE_WINDOW), Some(40));
        assert_eq!(record_after(110, CLOSE_WINDOW), None);
    }
}
