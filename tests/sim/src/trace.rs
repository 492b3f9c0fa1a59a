//! Event trace of a run. Events are counted and hashed, and the most recent are retained for
//! debugging.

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
    state: Mutex<TraceState>,
}

struct TraceState {
    hasher: DefaultHasher,
    count: u64,
    recent: VecDeque<String>,
}

impl Trace {
    pub fn new(verbose: bool) -> Self {
        let state = TraceState { hasher: DefaultHasher::new(), count: 0, recent: VecDeque::new() };
        Self { start: Instant::now(), verbose, state: Mutex::new(state) }
    }

    /// Returns the simulated milliseconds since the start.
    pub fn elapsed_ms(&self) -> u128 {
        self.start.elapsed().as_millis()
    }

    /// Records an event.
    pub fn record(&self, event: impl AsRef<str>) {
        let line = format!("{:>6} {}", self.elapsed_ms(), event.as_ref());
        if self.verbose {
            println!("{line}");
        }

        let mut state = self.state.lock();
        line.hash(&mut state.hasher);
        state.count += 1;
        if state.recent.len() == TAIL_LEN {
            state.recent.pop_front();
        }
        state.recent.push_back(line);
    }

    /// Returns the number of events and a hash of all of them.
    pub fn digest(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.count, state.hasher.finish())
    }

    /// Returns the most recent events, oldest first.
    pub fn tail(&self) -> Vec<String> {
        let state = self.state.lock();
        state.recent.iter().cloned().collect()
    }
}
