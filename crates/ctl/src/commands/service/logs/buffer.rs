//! Reassembles partial log lines and sorts lines from multiple tasks by timestamp. Performs no I/O;
//! the caller provides the current time.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use swarm_api::time::to_nanos;
use swarm_rpc::LogMessage;

/// Time for which a line is buffered in follow mode, so that older lines from other tasks can
/// arrive.
const REORDER_DELAY: Duration = Duration::from_millis(250);
/// Maximum expected arrival skew between lines that different tasks wrote at the same time.
const MAX_ARRIVAL_SKEW: Duration = Duration::from_secs(10);
/// Memory limit of the reorder buffer. Larger logs are sorted only within this window.
const MAX_BUFFER_BYTES: usize = 64 << 20;
/// Maximum line length. Longer lines are split.
const MAX_LINE_BYTES: usize = 16 << 20;
/// Memory limit of all incomplete lines together. Further ones are split.
const MAX_INCOMPLETE_BYTES: usize = 64 << 20;
/// Estimated memory overhead per line, in bytes.
const LINE_OVERHEAD: usize = 256;

/// Task ID and output stream.
type StreamKey = (String, i32);

/// Reorder buffer for log lines that have not been printed yet.
#[derive(Default)]
pub struct LineBuffer {
    /// Incomplete lines.
    incomplete: HashMap<StreamKey, LogMessage>,
    incomplete_bytes: usize,
    /// Complete lines with their arrival time, keyed by timestamp and arrival order.
    pending: BTreeMap<(i64, u64), (LogMessage, Instant)>,
    /// Latest timestamp of each task. Lines are sorted by this value, so the lines of a task stay
    /// in order if its clock moves backward.
    latest_timestamps: HashMap<String, i64>,
    /// Snapshot of `latest_timestamps` at the last interruption, used to drop duplicates. An entry
    /// is removed when its task produces a newer line.
    resume_after: HashMap<String, i64>,
    buffered_bytes: usize,
    /// Number of lines added so far, which orders lines with equal timestamps.
    sequence: u64,
}

impl LineBuffer {
    /// Adds a complete or partial line.
    pub fn push(&mut self, part: LogMessage, now: Instant) {
        let is_partial = part.partial;
        if !is_partial && self.incomplete.is_empty() {
            return self.add_complete_line(part, now);
        }

        let key = (task_id(&part).to_owned(), part.stream);
        let line = match self.incomplete.remove(&key) {
            Some(mut line) => {
                self.incomplete_bytes -= line.payload_size();
                line.data.extend(part.data);
                line
            }
            None => part,
        };

        let fits = self.incomplete_bytes + line.payload_size() <= MAX_INCOMPLETE_BYTES;
        if is_partial && line.data.len() < MAX_LINE_BYTES && fits {
            self.incomplete_bytes += line.payload_size();
            self.incomplete.insert(key, line);
        } else {
            self.add_complete_line(line, now);
        }
    }

    /// Prepares for resubscribing after an interruption. Returns the timestamp to resume from, in
    /// nanoseconds; all older lines are assumed to have been received. Lines that arrive a second
    /// time are dropped.
    pub fn prepare_resume(&mut self) -> Option<i64> {
        self.incomplete.clear();
        self.incomplete_bytes = 0;
        self.resume_after = self.latest_timestamps.clone();
        let newest = self.latest_timestamps.values().max()?;
        Some(newest.saturating_sub(i64::try_from(MAX_ARRIVAL_SKEW.as_nanos()).unwrap_or(i64::MAX)))
    }

    fn add_complete_line(&mut self, line: LogMessage, now: Instant) {
        let task = task_id(&line);
        let timestamp = line.timestamp.as_ref().map_or(0, to_nanos);
        if !self.resume_after.is_empty() {
            if self.resume_after.get(task).is_some_and(|last| timestamp <= *last) {
                return;
            }
            self.resume_after.remove(task);
        }

        let latest = match self.latest_timestamps.get_mut(task) {
            Some(latest) => latest,
            None => self.latest_timestamps.entry(task.to_owned()).or_insert(timestamp),
        };
        *latest = timestamp.max(*latest);

        self.buffered_bytes += line.payload_size() + LINE_OVERHEAD;
        self.sequence += 1;
        self.pending.insert((*latest, self.sequence), (line, now));
    }

    /// Returns the oldest line if its reorder delay has elapsed or the buffer is full.
    pub fn pop_ready(&mut self, now: Instant) -> Option<LogMessage> {
        let is_due = self.next_deadline().is_some_and(|due| due <= now);
        if is_due { self.pop() } else { self.pop_overflow() }
    }

    /// Returns the oldest line if the buffer exceeds its memory limit.
    pub fn pop_overflow(&mut self) -> Option<LogMessage> {
        if self.buffered_bytes > MAX_BUFFER_BYTES { self.pop() } else { None }
    }

    /// Returns the time at which the oldest line becomes ready.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.pending.first_key_value().map(|(_, (_, arrived))| *arrived + REORDER_DELAY)
    }

    /// Marks the end of the input, treating incomplete lines as complete.
    pub fn flush(&mut self, now: Instant) {
        self.incomplete_bytes = 0;
        for line in std::mem::take(&mut self.incomplete).into_values() {
            self.add_complete_line(line, now);
        }
    }

    /// Removes and returns the oldest line.
    pub fn pop(&mut self) -> Option<LogMessage> {
        let (_, (line, _)) = self.pending.pop_first()?;
        self.buffered_bytes -= line.payload_size() + LINE_OVERHEAD;
        Some(line)
    }
}

fn task_id(line: &LogMessage) -> &str {
    line.context.as_ref().map_or("", |context| &context.task_id)
}

#[cfg(test)]
mod tests {
    use swarm_api::time::from_nanos;
    use swarm_rpc::LogContext;

    use super::*;

    fn part(task: &str, timestamp: i64, text: &str, partial: bool) -> LogMessage {
        LogMessage {
            context: Some(LogContext { task_id: task.into(), ..LogContext::default() }),
            timestamp: Some(from_nanos(timestamp)),
            data: text.into(),
            partial,
            ..LogMessage::default()
        }
    }

    fn drain(lines: &mut LineBuffer) -> Vec<String> {
        let texts = std::iter::from_fn(|| lines.pop());
        texts.map(|line| String::from_utf8(line.data).unwrap()).collect()
    }

    #[test]
    fn reassembles_and_orders_lines_across_tasks() {
        let (mut lines, now) = (LineBuffer::default(), Instant::now());
        for (task, timestamp, text, partial) in [
            ("a", 1, "first", false),
            ("a", 5, "lo", true),
            ("b", 3, "sec", true),
            ("a", 6, "ng", true),
            ("b", 4, "ond", false),
            ("a", 7, "est", false),
            ("b", 9, "cut o", true),
        ] {
            lines.push(part(task, timestamp, text, partial), now);
        }
        lines.flush(now);
        assert_eq!(drain(&mut lines), ["first", "second", "longest", "cut o"]);
        assert_eq!(lines.buffered_bytes, 0);
    }

    #[test]
    fn resumes_without_gaps_or_duplicates() {
        let (mut lines, now) = (LineBuffer::default(), Instant::now());
        assert_eq!(lines.prepare_resume(), None, "no lines have been received yet");
        let second = 1_000_000_000;
        lines.push(part("a", 20 * second, "one", false), now);
        lines.push(part("b", 19 * second, "two", false), now);
        lines.push(part("a", 21 * second, "cut o", true), now);
        assert_eq!(lines.prepare_resume(), Some(10 * second));
        for (task, timestamp, text) in
            [("b", 19, "two"), ("a", 20, "one"), ("a", 21, "cut off"), ("b", 22, "three")]
        {
            lines.push(part(task, timestamp * second, text, false), now);
        }
        assert_eq!(drain(&mut lines), ["two", "one", "cut off", "three"]);
    }

    #[test]
    fn preserves_task_order_when_clock_moves_backward() {
        let (mut lines, now) = (LineBuffer::default(), Instant::now());
        for (timestamp, text) in [(9, "one"), (2, "two"), (10, "three")] {
            lines.push(part("a", timestamp, text, false), now);
        }
        assert_eq!(drain(&mut lines), ["one", "two", "three"]);
    }

    #[test]
    fn follow_mode_waits_for_older_lines() {
        let (mut lines, now) = (LineBuffer::default(), Instant::now());
        lines.push(part("a", 2, "later", false), now);
        assert!(lines.pop_ready(now).is_none());
        lines.push(part("b", 1, "earlier", false), now + REORDER_DELAY / 2);
        let due = lines.next_deadline().unwrap();
        assert_eq!(lines.pop_ready(due).unwrap().data, b"earlier");
        assert_eq!(lines.pop_ready(due).unwrap().data, b"later");
        assert!(lines.next_deadline().is_none());
    }

    #[test]
    fn splits_oversized_lines() {
        let (mut lines, now) = (LineBuffer::default(), Instant::now());
        let half = "x".repeat(MAX_LINE_BYTES / 2);
        (0..3).for_each(|_| lines.push(part("a", 1, &half, true), now));
        assert_eq!(lines.pop().unwrap().data.len(), MAX_LINE_BYTES);
        assert!(lines.pop().is_none());
        lines.flush(now);
        assert_eq!(lines.pop().unwrap().data.len(), MAX_LINE_BYTES / 2);
    }

    #[test]
    fn attributes_and_incomplete_lines_count_against_the_limits() {
        let mut lines = LineBuffer::default();
        let attributes = BTreeMap::from([("tag".to_owned(), "x".repeat(1 << 20))]);

        for task in 0..130 {
            let empty = part(&task.to_string(), 1, "", true);
            lines.push(LogMessage { attributes: attributes.clone(), ..empty }, Instant::now());
        }

        assert!(lines.incomplete.len() <= 64);
        assert!(lines.pop_overflow().is_some());
    }
}
