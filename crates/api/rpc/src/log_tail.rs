//! Selects the log lines that are shown with a failure.
//!
//! The last lines alone rarely have the cause: requests and retries keep being logged after it, and
//! a stack trace pushes its own message away. An excerpt therefore drops repetitions, and adds the
//! earlier lines that mention an error. That guess from the wording selects only what a user sees.
//! No result or problem depends on it.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use swarm_api::text::sanitize::{escape_single_line, truncate_middle};

use crate::{LogOptions, LogSelector, SubscribeLogsMessage, SubscribeLogsRequest};

/// Time to wait for the lines. The task's node may be the cause of the failure, and must not delay
/// its report.
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// Number of lines that are searched.
const WINDOW_LINES: u8 = 200;
/// Number of last lines in an excerpt, which is enough for the end of a stack trace.
const LAST_LINES: usize = 10;
/// Maximum number of lines that are selected because they mention an error.
const MAX_ERROR_LINES: usize = 5;
/// Maximum length of a line in bytes.
const MAX_LINE_BYTES: usize = 400;
/// Stands for the lines between the earlier errors and the last lines.
const OMISSION: &str = "...";

/// Severities, and the words of strerror(3) and of common libraries, in lowercase.
const ERROR_WORDS: [&str; 12] = [
    "alert", "cannot", "crit", "critical", "denied", "emerg", "err", "failed", "fatal", "panic",
    "refused", "unable",
];
/// Endings of words, which also match the names of types, such as `KeyError`.
const ERROR_SUFFIXES: [&str; 2] = ["error", "exception"];
const ERROR_PHRASES: [&str; 7] =
    ["can't ", "could not ", "does not exist", "no such ", "not found", "timed out", "too many "];

/// Returns the subscription for the last lines of a task.
pub fn request(task_id: &str) -> SubscribeLogsRequest {
    SubscribeLogsRequest {
        selector: Some(LogSelector { task_ids: vec![task_id.to_owned()], ..Default::default() }),
        options: Some(LogOptions { tail: WINDOW_LINES.into(), ..Default::default() }),
    }
}

/// Returns the subscription for the last lines that the tasks of a service have written `since`.
pub fn service_request(service: &str, since: SystemTime) -> SubscribeLogsRequest {
    let since = Some(since.into());
    SubscribeLogsRequest {
        selector: Some(LogSelector { service_ids: vec![service.to_owned()], ..Default::default() }),
        options: Some(LogOptions { tail: WINDOW_LINES.into(), since, ..Default::default() }),
    }
}

/// The end of a log. Of lines that differ only in their numbers, it keeps the last.
#[derive(Debug, Default)]
pub struct LogTail {
    lines: VecDeque<Line>,
    /// The previous line, for recognizing the end of a stack trace.
    was_indented: bool,
    was_traceback: bool,
}

#[derive(Debug)]
struct Line {
    /// Escaped and shortened.
    text: String,
    /// Equal for the repetitions of a message.
    pattern: String,
    is_error: bool,
}

impl LogTail {
    /// Appends the lines of `batch`.
    pub fn extend(&mut self, batch: SubscribeLogsMessage) {
        for message in batch.messages {
            self.push(String::from_utf8_lossy(&message.data).trim_end());
        }
    }

    /// Returns the last lines, preceded by the latest earlier ones that mention an error.
    pub fn excerpt(&self) -> Vec<String> {
        let earlier_count = self.lines.len().saturating_sub(LAST_LINES);
        let mut excerpt = last_errors(self.lines.range(..earlier_count));
        if !excerpt.is_empty() {
            excerpt.push(OMISSION.to_owned());
        }

        excerpt.extend(self.lines.range(earlier_count..).map(|line| line.text.clone()));
        excerpt
    }

    /// Returns the latest lines that mention an error.
    pub fn errors(&self) -> Vec<String> {
        last_errors(self.lines.iter())
    }

    fn push(&mut self, raw: &str) {
        if raw.is_empty() {
            return;
        }
        let mut text = escape_single_line(&raw.replace('\t', "    ")).into_owned();
        truncate_middle(&mut text, MAX_LINE_BYTES);

        // The indented frames of a stack trace quote any code. In Python, its message follows them.
        let is_indented = raw.starts_with([' ', '\t']);
        let ends_traceback = self.was_traceback && self.was_indented;
        let is_error = !is_indented && (ends_traceback || mentions_error(&text));
        self.was_indented = is_indented;
        if !is_indented {
            self.was_traceback = raw.starts_with("Traceback");
        }

        let pattern = pattern_of(&text);
        self.lines.retain(|line| line.pattern != pattern);
        // A node is not trusted to respect the tail.
        if self.lines.len() == usize::from(WINDOW_LINES) {
            self.lines.pop_front();
        }
        self.lines.push_back(Line { text, pattern, is_error });
    }
}

fn last_errors<'a>(lines: impl Iterator<Item = &'a Line>) -> Vec<String> {
    let errors: Vec<&Line> = lines.filter(|line| line.is_error).collect();
    let last = &errors[errors.len().saturating_sub(MAX_ERROR_LINES)..];
    last.iter().map(|line| line.text.clone()).collect()
}

fn mentions_error(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let is_error_word = |word: &str| {
        ERROR_WORDS.contains(&word) || ERROR_SUFFIXES.iter().any(|suffix| word.ends_with(suffix))
    };

    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.any(is_error_word) || ERROR_PHRASES.iter().any(|phrase| text.contains(phrase))
}

/// Returns `text` without the digits of times, addresses and IDs. A word that is only a short
/// number remains, because it may be an HTTP status or an exit code.
fn pattern_of(text: &str) -> String {
    let mut pattern = String::new();
    for word in text.split(' ') {
        let is_code = word.parse::<u16>().is_ok_and(|number| number < 600);
        pattern.extend(word.chars().filter(|c| is_code || !c.is_ascii_digit()));
        pattern.push(' ');
    }
    pattern
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_is_shown_although_other_lines_follow_it() {
        let mut tail = LogTail::default();
        for line in ["Traceback (most recent call last):", "  raise error", "app.Missing: price"] {
            tail.push(line);
        }
        for second in 10..40 {
            tail.push(&format!("12:00:{second} GET / 500"));
            tail.push(&format!("12:00:{second} GET / 200"));
        }
        assert_eq!(
            tail.excerpt()[2..],
            ["app.Missing: price", "12:00:39 GET / 500", "12:00:39 GET / 200"]
        );

        for letter in 'a'..='z' {
            tail.push(&format!("GET /{letter}"));
        }
        assert_eq!(tail.excerpt()[..3], ["app.Missing: price", OMISSION, "GET /q"]);
        assert_eq!(tail.errors(), ["app.Missing: price"]);
    }
}
