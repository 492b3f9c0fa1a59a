//! A buffer that keeps the newest lines within a size limit.

use std::collections::VecDeque;
use std::sync::Arc;

/// The text of one event, including the final newline.
pub type Line = Arc<[u8]>;

/// Lines in the order of their arrival. Sizes are in bytes.
pub struct LineBuffer {
    lines: VecDeque<Line>,
    size: usize,
    capacity: usize,
}

impl LineBuffer {
    pub fn new(capacity: usize) -> Self {
        Self { lines: VecDeque::new(), size: 0, capacity }
    }

    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    pub fn to_vec(&self) -> Vec<Line> {
        self.lines.iter().cloned().collect()
    }

    /// Appends a line, unless it alone exceeds the capacity. Returns the number of dropped lines.
    pub fn push(&mut self, line: Line) -> usize {
        if line.len() > self.capacity {
            return 1;
        }

        self.size += line.len();
        self.lines.push_back(line);
        self.keep_newest(self.capacity)
    }

    /// Drops the oldest lines until the rest fit in `size`. Returns the number of dropped lines.
    pub fn keep_newest(&mut self, size: usize) -> usize {
        let mut dropped = 0;
        while self.size > size && self.pop().is_some() {
            dropped += 1;
        }
        dropped
    }

    /// Removes the oldest lines that fit in `max_size`, or one line that is larger.
    pub fn take_batch(&mut self, max_size: usize) -> Vec<Line> {
        let mut batch = Vec::new();
        let mut size = 0;

        while let Some(line) = self.lines.front() {
            size += line.len();
            if size > max_size && !batch.is_empty() {
                break;
            }
            batch.extend(self.pop());
        }
        batch
    }

    fn pop(&mut self) -> Option<Line> {
        let line = self.lines.pop_front()?;
        self.size -= line.len();
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_oldest_and_oversized_lines() {
        let mut buffer = LineBuffer::new(10);
        let lines = ["one\n", "two\n", "much too long\n", "three\n"];

        let dropped = lines.map(|line| buffer.push(line.as_bytes().into()));

        assert_eq!(dropped, [0, 0, 1, 1]);
        assert_eq!(buffer.to_vec().concat(), b"two\nthree\n");
    }
}
