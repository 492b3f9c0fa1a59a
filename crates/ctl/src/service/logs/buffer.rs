//! Puts lines from several tasks and nodes into the order in which they were written, and joins their parts. Pure: the time
//! is passed in.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use swarm_api::LogMessage;
use swarm_api::time::to_nanos;

/// How long a line waits for older ones of other tasks while logs are followed.
const REORDER_DELAY: Duration = Duration::from_millis(250);
/// Lines of different tasks come at most so long after each other that were written at once.
const MAX_ARRIVAL_SKEW: Duration = Duration::from_secs(10);
/// Memory for lines that wait for older ones. Larger logs are only in order within it.
const MAX_BUFFER_BYTES: usize = 64 << 20;
/// Longest line. Longer ones are shown in several parts.
const MAX_LINE_BYTES: usize = 16 << 20;
/// Memory of a line besides its text.
const LINE_OVERHEAD: usize = 256;

/// A task and one of its output streams.
type StreamKey = (String, i32);

/// Lines that were received and not yet shown.
#[derive(Default)]
pub struct LineBuffer {
    /// Lines whose end has not come yet.
    incomplete: HashMap<StreamKey, LogMessage>,
    /// Complete lines by time and order of arrival, with the time of arrival.
    pending: BTreeMap<(i64, u64), (LogMessage, Instant)>,
    /// Time of each task's last line, which keeps its lines in order when its clock is set back.
    latest: HashMap<String, i64>,
    /// The same when the input was interrupted, for tasks of which nothing newer has come since.
    resume_after: HashMap<String, i64>,
    bytes: usize,
    count: u64,
}

impl LineBuffer {
    /// Adds a line or a part of one.
    pub fn push(&mut self, part: LogMessage, now: Instant) {
        let key = (part.context.clone().unwrap_or_default().task_id, part.stream);
        let is_partial = part.partial;
        let line = match self.incomplete.remove(&key) {
            Some(mut line) => {
                line.data.extend(part.data);
                line
            }
            None => part,
        };
        if is_partial && line.data.len() < MAX_LINE_BYTES {
            drop(self.incomplete.insert(key, line))
        } else {
            self.add(key.0, line, now)
        }
    }

    /// The input broke off and is to begin anew. Returns from which time on, in nanoseconds: older lines have come from every
    /// task. What comes again is left out.
    pub fn interrupt(&mut self) -> Option<i64> {
        self.incomplete.clear();
        self.resume_after = self.latest.clone();
        let newest = self.latest.values().max()?;
        Some(newest.saturating_sub(i64::try_from(MAX_ARRIVAL_SKEW.as_nanos()).unwrap_or(i64::MAX)))
    }

    fn add(&mut self, task: String, line: LogMessage, now: Instant) {
        let timestamp = line.timestamp.as_ref().map_or(0, to_nanos);
        if self.resume_after.get(&task).is_some_and(|last| timestamp <= *last) {
            return;
        }
        self.resume_after.remove(&task);
        let latest = self.latest.entry(task).or_insert(i64::MIN);
        *latest = timestamp.max(*latest);
        self.bytes += line.data.len() + LINE_OVERHEAD;
        self.count += 1;
        self.pending.insert((*latest, self.count), (line, now));
    }

    /// The next line that does not have to wait any longer.
    pub fn pop_ready(&mut self, now: Instant) -> Option<LogMessage> {
        let is_due = self.next_deadline().is_some_and(|due| due <= now);
        if is_due { self.pop() } else { self.pop_overflow() }
    }

    /// The next line, if the waiting ones need too much memory.
    pub fn pop_overflow(&mut self) -> Option<LogMessage> {
        if self.bytes > MAX_BUFFER_BYTES { self.pop() } else { None }
    }

    /// Time at which the next line can be shown.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.pending.first_key_value().map(|(_, (_, arrived))| *arrived + REORDER_DELAY)
    }

    /// Ends the input, so that incomplete lines count as complete.
    pub fn flush(&mut self, now: Instant) {
        for ((task, _), line) in std::mem::take(&mut self.incomplete) {
            self.add(task, line, now);
        }
    }

    /// The oldest line.
    pub fn pop(&mut self) -> Option<LogMessage> {
        let (_, (line, _)) = self.pending.pop_first()?;
        self.bytes -= line.data.len() + LINE_OVERHEAD;
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::LogContext;
    use swarm_api::time::from_nanos;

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
        assert_eq!(lines.bytes, 0);
    }

    #[test]
    fn resumes_without_gaps_or_duplicates() {
        let (mut lines, now) = (LineBuffer::default(), Instant::now());
        assert_eq!(lines.interrupt(), None, "nothing has come yet");
        let second = 1_000_000_000;
        lines.push(part("a", 20 * second, "one", false), now);
        lines.push(part("b", 19 * second, "two", false), now);
        lines.push(part("a", 21 * second, "cut o", true), now);
        assert_eq!(lines.interrupt(), Some(10 * second));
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
}
