//! Collects the last log lines of a task, in the form in which they are shown with its failure.

use std::time::Duration;

use swarm_api::sanitize::{escape_single_line, truncate_middle};

use crate::{LogOptions, LogSelector, SubscribeLogsMessage, SubscribeLogsRequest};

/// Time to wait for the lines. The task's node may be the cause of the failure, and must not delay
/// its report.
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// Number of lines, which is enough for the end of a stack trace.
const MAX_LINES: u8 = 10;
/// Maximum length of a line in bytes.
const MAX_LINE_BYTES: usize = 400;

/// Returns the subscription for the last lines of a task.
pub fn request(task_id: &str) -> SubscribeLogsRequest {
    SubscribeLogsRequest {
        selector: Some(LogSelector { task_ids: vec![task_id.to_owned()], ..Default::default() }),
        options: Some(LogOptions { tail: MAX_LINES.into(), ..Default::default() }),
    }
}

/// Appends the lines of `batch`, escaped, shortened and without repetitions.
pub fn append(lines: &mut Vec<String>, batch: SubscribeLogsMessage) {
    for message in batch.messages {
        let text = String::from_utf8_lossy(&message.data);
        let mut line = escape_single_line(text.trim_end()).into_owned();
        truncate_middle(&mut line, MAX_LINE_BYTES);

        if lines.last() == Some(&line) {
            continue;
        }

        // A node is not trusted to respect the tail.
        if lines.len() == usize::from(MAX_LINES) {
            lines.remove(0);
        }
        lines.push(line);
    }
}
