//! Streams the progress of long-running operations as newline-delimited JSON. An error before the
//! first line sets the HTTP status; a later error is sent as the last line.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use serde::Serialize;
use swarm_api::text::size::format_decimal;
use swarm_docker_types::progress::{ProgressDetail, ProgressMessage};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::api::Api;
use crate::audit::StreamStatus;
use crate::error::{Error, Result};
use crate::list::json_line;

/// Number of lines buffered for a slow client. When the queue is full, progress updates are dropped
/// and other lines wait.
const QUEUE_SIZE: usize = 1024;
/// Minimum interval between progress updates for the same ID.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Width of the progress bar in characters.
const BAR_WIDTH: u64 = 50;

enum Message {
    Line(Bytes),
    Failed(Error),
}

/// Writer for progress messages. Clones write to the same response.
#[derive(Clone)]
pub struct ProgressWriter {
    sender: mpsc::Sender<Message>,
    /// Time of the last progress update for each ID.
    last_update: Arc<Mutex<HashMap<String, Instant>>>,
    audit_status: StreamStatus,
}

impl ProgressWriter {
    /// Sends the last line of a failed operation. The response status remains 200; `status` is
    /// recorded in the audit log.
    pub async fn send_failure(&self, status: StatusCode, line: ProgressMessage) {
        self.audit_status.set(status);
        self.send(line).await;
    }

    /// Sends a line, waiting for queue capacity so that the line is never dropped.
    pub async fn send(&self, line: impl Serialize) {
        let line = encode_line(&line);
        // Fails only if the client has disconnected, which also aborts the operation.
        let _ = self.sender.send(Message::Line(line)).await;
    }

    /// Reports the status of `id` without blocking.
    pub fn report_status(&self, id: &str, status: &str) {
        self.try_send(id, status, ProgressDetail::default(), String::new());
    }

    /// Reports the progress of `id`, with rate limiting. A `total` of 0 means unknown.
    pub fn report_progress(&self, id: &str, status: &str, current: u64, total: u64) {
        let now = Instant::now();
        let mut last_update = self.last_update.lock();
        if last_update.get(id).is_some_and(|last| now.duration_since(*last) < PROGRESS_INTERVAL) {
            return;
        }
        last_update.insert(id.to_owned(), now);
        drop(last_update);

        let detail = ProgressDetail { current: Some(current), total };
        self.try_send(id, status, detail, format_bar(current, total));
    }

    fn try_send(&self, id: &str, status: &str, detail: ProgressDetail, bar: String) {
        let line = ProgressMessage {
            id: id.to_owned(),
            progress_detail: Some(detail),
            progress: bar,
            ..ProgressMessage::status(status.to_owned())
        };
        let _ = self.sender.try_send(Message::Line(encode_line(&line)));
    }
}

fn encode_line(line: &impl Serialize) -> Bytes {
    json_line(line, "\r\n")
}

/// Formats a progress bar, such as `[=====>     ]  1.5MB/3MB`.
fn format_bar(current: u64, total: u64) -> String {
    if total == 0 {
        return format_decimal(current);
    }

    let filled = (current.min(total).saturating_mul(BAR_WIDTH) / total) as usize;
    let bar = "=".repeat(filled);
    let padding = " ".repeat(BAR_WIDTH as usize - filled);
    format!("[{bar}>{padding}]  {}/{}", format_decimal(current), format_decimal(total))
}

/// Runs `operation` and streams its progress as the response. The operation is aborted when the
/// response is dropped, for example if the client disconnects.
pub async fn respond<F>(api: &Api, operation: impl FnOnce(ProgressWriter) -> F) -> Result<Response>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let (sender, mut receiver) = mpsc::channel(QUEUE_SIZE);
    let status = StreamStatus::default();
    let operation = operation(ProgressWriter {
        sender: sender.clone(),
        last_update: Arc::default(),
        audit_status: status.clone(),
    });

    let status_extension = Extension(status.clone());
    let task = AbortOnDropHandle::new(tokio::spawn(async move {
        match operation.await {
            Ok(()) => status.set(StatusCode::OK),
            Err(error) => {
                status.set(error.status);
                let _ = sender.send(Message::Failed(error)).await;
            }
        }
    }));

    // Until the first line is sent, an error can still become the response status.
    let first = match receiver.recv().await {
        Some(Message::Failed(error)) => return Err(error),
        first => first,
    };

    // The stream owns the task, so that dropping the response aborts the operation.
    let rest = stream::unfold((receiver, task), |(mut receiver, task)| async move {
        receiver.recv().await.map(|next| (next, (receiver, task)))
    });
    let lines = stream::iter(first).chain(rest).map(|message| match message {
        Message::Line(line) => line,
        Message::Failed(error) => encode_line(&ProgressMessage::error(error.message, None)),
    });
    Ok(([(CONTENT_TYPE, "application/json")], status_extension, api.stream_body(lines))
        .into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_bar_is_proportional() {
        let half = format_bar(1_500_000, 3_000_000);
        let arrow = format!("[{}>{}]", "=".repeat(25), " ".repeat(25));
        assert_eq!(half, format!("{arrow}  1.5MB/3MB"));
        assert_eq!(format_bar(9, 3).matches('=').count(), 50);
        assert_eq!(format_bar(1000, 0), "1kB");
    }
}
