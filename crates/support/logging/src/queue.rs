//! The queue between the threads that log and the thread that writes.
//!
//! Its lock is never held during formatting or I/O. Every line is either written or counted, and
//! the count is written before any later line.

#[cfg(test)]
mod tests;

use std::io::Write;
use std::time::{Duration, Instant};
use std::{mem, process};

use parking_lot::{Condvar, Mutex};
use tracing::Level;

use crate::buffer::{Line, LineBuffer};
use crate::format::Format;

/// `PIPE_BUF` of pipe(7). The daemon and its helpers share one output, and larger writes could be
/// interleaved in the middle of a line.
const MAX_BATCH_SIZE: usize = 4096;

/// A bounded queue of lines with a single writer.
pub struct Queue {
    state: Mutex<State>,
    line_added: Condvar,
    drained: Condvar,
}

struct State {
    lines: LineBuffer,
    /// Number of dropped lines that have not been reported.
    dropped: usize,
    /// Start of the write that is in progress.
    writing_since: Option<Instant>,
}

impl State {
    fn is_drained(&self) -> bool {
        self.lines.is_empty() && self.writing_since.is_none()
    }
}

struct Batch {
    /// Number of lines that are missing before `lines`.
    dropped: usize,
    lines: Vec<Line>,
}

impl Queue {
    /// Creates a queue that holds up to `capacity` bytes.
    pub fn new(capacity: usize) -> Self {
        let state = State { lines: LineBuffer::new(capacity), dropped: 0, writing_since: None };
        Self { state: Mutex::new(state), line_added: Condvar::new(), drained: Condvar::new() }
    }

    /// Appends a line, and drops the oldest ones if the queue is full.
    pub fn push(&self, line: Line) {
        let mut state = self.state.lock();
        let dropped = state.lines.push(line);
        state.dropped += dropped;
        drop(state);

        self.line_added.notify_one();
    }

    /// Drops the oldest lines until the rest fit in `size` bytes.
    pub fn keep_newest(&self, size: usize) {
        let mut state = self.state.lock();
        let dropped = state.lines.keep_newest(size);
        state.dropped += dropped;
    }

    /// Waits until the writer has handled all lines. Returns `false` on timeout.
    ///
    /// The timeout starts with the write that is in progress, so an output that has been stalled
    /// for longer causes no delay.
    pub fn flush(&self, timeout: Duration) -> bool {
        let mut state = self.state.lock();
        let deadline = state.writing_since.unwrap_or_else(Instant::now) + timeout;

        self.drained.wait_while_until(&mut state, |state| !state.is_drained(), deadline);
        state.is_drained()
    }

    /// Writes lines to `output` for the lifetime of the process.
    pub fn run_writer(&self, mut output: impl Write, format: Format) {
        loop {
            self.write_batch(&mut output, format);
        }
    }

    fn write_batch(&self, output: &mut impl Write, format: Format) {
        let batch = self.wait_for_batch();
        let unreported = batch.write(output, format);

        let mut state = self.state.lock();
        state.dropped += unreported;
        state.writing_since = None;
        if state.is_drained() {
            self.drained.notify_all();
        }
    }

    fn wait_for_batch(&self) -> Batch {
        let mut state = self.state.lock();
        self.line_added.wait_while(&mut state, |state| state.lines.is_empty());

        state.writing_since = Some(Instant::now());
        let dropped = mem::take(&mut state.dropped);
        Batch { dropped, lines: state.lines.take_batch(MAX_BATCH_SIZE) }
    }
}

impl Batch {
    /// Returns the number of lines that were neither written nor reported, as on a full disk.
    fn write(self, output: &mut impl Write, format: Format) -> usize {
        if self.dropped > 0 {
            let message = format!(
                "dropped log lines that could not be written count={} pid={}",
                self.dropped,
                process::id()
            );
            if output.write_all(format.line(Level::WARN, &message).as_bytes()).is_err() {
                return self.dropped + self.lines.len();
            }
        }

        match output.write_all(&self.lines.concat()) {
            Ok(()) => 0,
            Err(_) => self.lines.len(),
        }
    }
}
