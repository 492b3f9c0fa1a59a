//! Reads the last log lines of a task, to show them with its failure.
//!
//! They come from the log API with the rights of the client. Problems, outcomes, notifications and
//! support bundles therefore never contain the output of a container.

use std::time::Duration;

use swarm_api::sanitize::{escape_single_line, truncate_middle};
use swarm_rpc::{LogOptions, LogSelector, SubscribeLogsRequest};
use tokio::time::timeout;
use tonic::Status;

use crate::Client;

/// Number of lines, which is enough for the end of a stack trace.
const MAX_LINES: u8 = 10;
/// Maximum length of a line in bytes.
const MAX_LINE_BYTES: usize = 400;
/// The task's node may be the cause of the failure, and must not delay its report.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Client {
    /// Returns the last lines of a task's log, escaped, shortened and without repetitions. They
    /// supplement another message, so a log that is gone, unreachable or denied yields no lines.
    pub async fn last_log_lines(&self, task_id: &str) -> Vec<String> {
        let mut lines = Vec::new();
        if !task_id.is_empty() {
            let _ = timeout(TIMEOUT, self.read_log_tail(task_id, &mut lines)).await;
        }
        lines
    }

    async fn read_log_tail(&self, task_id: &str, lines: &mut Vec<String>) -> Result<(), Status> {
        let request = SubscribeLogsRequest {
            selector: Some(LogSelector {
                task_ids: vec![task_id.to_owned()],
                ..Default::default()
            }),
            options: Some(LogOptions { tail: MAX_LINES.into(), ..Default::default() }),
        };

        let mut stream = self.logs().subscribe_logs(request).await?.into_inner();
        while let Some(batch) = stream.message().await? {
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
        Ok(())
    }
}
