//! What takes a while tells how it goes on: an answer of JSON objects, one on each line. What fails before the first line has a
//! status of its own. What fails later is the last line.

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
use serde_json::{Value, json};
use swarm_api::size::format_decimal;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::record::StreamStatus;

/// Lines that wait for a slow client. It misses further ones about progress, and no others.
const QUEUE: usize = 1024;
/// Time between two lines about how far the same part is.
const INTERVAL: Duration = Duration::from_millis(100);
/// Letters of a bar.
const BAR: u64 = 50;

enum Said {
    Line(Bytes),
    Failed(Error),
}

/// Where the work tells how it goes on. Clones are the same answer.
#[derive(Clone)]
pub struct Lines {
    sender: mpsc::Sender<Said>,
    /// When it was last told how far each part is.
    told: Arc<Mutex<HashMap<String, Instant>>>,
    status: StreamStatus,
}

impl Lines {
    /// Sends the last line of a failed operation, whose response still has the status 200. `status` goes to the audit log.
    pub async fn fail(&self, status: StatusCode, line: Value) {
        self.status.set(status);
        self.say(line).await;
    }

    /// Tells something that the client must get.
    pub async fn say(&self, line: Value) {
        // Fails only if the client has gone, and then the work ends too.
        let _ = self.sender.send(Said::Line(text(&line))).await;
    }

    /// Tells where a part of the work is, without waiting for the client.
    pub fn step(&self, id: &str, status: &str) {
        self.mention(&json!({ "status": status, "progressDetail": {}, "id": id }));
    }

    /// Tells how far a part of the work is, but not too often. A `total` of 0 is not known.
    pub fn progress(&self, id: &str, status: &str, current: u64, total: u64) {
        let now = Instant::now();
        let mut told = self.told.lock();
        if told.get(id).is_some_and(|last| now.duration_since(*last) < INTERVAL) {
            return;
        }
        told.insert(id.to_owned(), now);
        drop(told);
        let detail = match total {
            0 => json!({ "current": current }),
            total => json!({ "current": current, "total": total }),
        };
        let bar = bar(current, total);
        self.mention(
            &json!({ "status": status, "progressDetail": detail, "progress": bar, "id": id }),
        );
    }

    fn mention(&self, line: &Value) {
        let _ = self.sender.try_send(Said::Line(text(line)));
    }
}

fn text(line: &Value) -> Bytes {
    format!("{line}\r\n").into()
}

/// `[=====>     ]  1.5MB/3MB`
fn bar(current: u64, total: u64) -> String {
    if total == 0 {
        return format_decimal(current);
    }
    let done = (current.min(total).saturating_mul(BAR) / total) as usize;
    let (done, left) = ("=".repeat(done), " ".repeat(BAR as usize - done));
    format!("[{done}>{left}]  {}/{}", format_decimal(current), format_decimal(total))
}

/// The line that tells of a failure.
pub fn failure(error: &Error) -> Value {
    json!({ "errorDetail": { "message": error.message }, "error": error.message })
}

/// Answers with what `work` tells. The work ends with the answer, also if the client goes away.
pub async fn answer<F>(api: &Api, work: impl FnOnce(Lines) -> F) -> Result<Response>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let (sender, mut said) = mpsc::channel(QUEUE);
    let status = StreamStatus::default();
    let work = work(Lines { sender: sender.clone(), told: Arc::default(), status: status.clone() });
    let audited = Extension(status.clone());
    let working = AbortOnDropHandle::new(tokio::spawn(async move {
        let result = work.await;
        status.set(result.as_ref().map_or_else(|error| error.status, |()| StatusCode::OK));
        if let Err(error) = result {
            let _ = sender.send(Said::Failed(error)).await;
        }
    }));
    let first = match said.recv().await {
        Some(Said::Failed(error)) => return Err(error),
        first => first,
    };
    let rest = stream::unfold((said, working), |(mut said, working)| async move {
        said.recv().await.map(|next| (next, (said, working)))
    });
    let lines = stream::iter(first).chain(rest).map(|said| match said {
        Said::Line(line) => line,
        Said::Failed(error) => text(&failure(&error)),
    });
    Ok(([(CONTENT_TYPE, "application/json")], audited, api.stream(lines)).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_shows_how_much_is_done() {
        let half = bar(1_500_000, 3_000_000);
        let arrow = format!("[{}>{}]", "=".repeat(25), " ".repeat(25));
        assert_eq!(half, format!("{arrow}  1.5MB/3MB"));
        assert_eq!(bar(9, 3).matches('=').count(), 50);
        assert_eq!(bar(1000, 0), "1kB");
    }
}
