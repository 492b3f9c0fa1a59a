//! Event trace of a run. Events are counted and hashed, and the most recent are retained for debugging.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};

use parking_lot::Mutex;
use tokio::time::Instant;

/// Number of events printed after a violation.
const TAIL_LEN: usize = 60;

/// Event log with simulated timestamps.
pub struct Trace {
    start: Instant,
    verbose: bool,
    inner: Mutex<Inner>,
}

struct Inner {
    hasher: DefaultHasher,
    count: u64,
    recent: VecDeque<String>,
}

impl Trace {
    pub fn new(verbose: bool) -> Self {
        let inner = Inner { hasher: DefaultHasher::new(), count: 0, recent: VecDeque::new() };
        Self { start: Instant::now(), verbose, inner: Mutex::new(inner) }
    }

    /// Returns the simulated milliseconds since the start.
    pub fn now(&self) -> u128 {
        self.start.elapsed().as_millis()
    }

    /// Records an event.
    pub fn record(&self, event: impl AsRef<str>) {
        let line = format!("{:>6} {}", self.now(), event.as_ref());
        if self.verbose {
            println!("{line}");
        }
        let mut inner = self.inner.lock();
        line.hash(&mut inner.hasher);
        inner.count += 1;
        if inner.recent.len() == TAIL_LEN {
            inner.recent.pop_front();
        }
        inner.recent.push_back(line);
    }

    /// Returns the number of events and a hash of all of them.
    pub fn digest(&self) -> (u64, u64) {
        let inner = self.inner.lock();
        (inner.count, inner.hasher.finish())
    }

    /// Returns the most recent events, oldest first.
    pub fn tail(&self) -> Vec<String> {
        let inner = self.inner.lock();
        inner.recent.iter().cloned().collect()
    }
}
