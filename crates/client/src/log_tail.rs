//! Reads the last log lines of a task and the output of its health check, to show them with its
//! failure.
//!
//! They come from the log API, the history or the task's node, with the rights of the client.
//! Problems, outcomes, notifications and support bundles therefore never contain the output of a
//! container.

use std::time::{Duration, SystemTime};

use swarm_api::text::sanitize;
use swarm_docker_types::container::HealthcheckResult;
use swarm_rpc::{
    GetTaskRequest, HistoryRange, ListFailuresRequest, SubscribeLogsRequest, log_tail,
};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Status};

use crate::engine::Engine;
use crate::{Client, call};

/// Time for a request to the task's node, followed by one to the history.
pub const MAX_READ_TIME: Duration = log_tail::TIMEOUT.saturating_mul(2);
/// Maximum length of the output of a health check, in bytes.
const MAX_CHECK_OUTPUT_BYTES: usize = 400;

/// A log that the client may read has not arrived, as when its node is slow or down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the log lines could not be read")]
pub struct LogUnavailable;

impl Client {
    /// Returns the last log lines of a task, followed by the output of its health check if that fails.
    pub async fn failure_lines(
        &self,
        task_id: &str,
        deadline: Instant,
    ) -> Result<Vec<String>, LogUnavailable> {
        let check_deadline = deadline.min(Instant::now() + log_tail::TIMEOUT);
        let (log, check) = tokio::join!(
            timeout_at(deadline, self.last_log_lines(task_id)),
            timeout_at(check_deadline, self.failed_check_output(task_id)),
        );

        let mut lines = log.unwrap_or(Err(LogUnavailable))?;
        if let Ok(Some(output)) = check {
            lines.push(format!("health check: {output}"));
        }
        Ok(lines)
    }

    /// Returns the last lines and errors of a task's log, escaped and without repetitions. If the
    /// task or its node is gone, these are the lines that were recorded when it failed. They
    /// supplement another message, so a log that is denied or was removed yields no lines.
    pub async fn last_log_lines(&self, task_id: &str) -> Result<Vec<String>, LogUnavailable> {
        if task_id.is_empty() {
            return Ok(Vec::new());
        }

        let (tail, result) = self.read_log_tail(log_tail::request(task_id)).await;
        let mut lines = tail.excerpt();
        if lines.is_empty() {
            lines = self.recorded_log_lines(task_id).await;
        }
        if lines.is_empty() { result.map(|()| lines) } else { Ok(lines) }
    }

    /// Like [`Self::last_log_lines`], but asks only the history and not the task's node.
    pub async fn recorded_log_lines(&self, task_id: &str) -> Vec<String> {
        if task_id.is_empty() {
            return Vec::new();
        }

        let request = ListFailuresRequest {
            range: Some(HistoryRange { limit: 1, ..Default::default() }),
            task_id: task_id.to_owned(),
            ..Default::default()
        };
        let mut history = self.history();
        let Ok(Ok(response)) = timeout(log_tail::TIMEOUT, history.list_failures(request)).await
        else {
            return Vec::new();
        };
        response.into_inner().failures.pop().map(|failure| failure.log_lines).unwrap_or_default()
    }

    /// Returns the output of a task's failing health check as one escaped line. Returns `None` if
    /// the check passes, if the container is gone, or if the client may not `exec` into it.
    pub async fn failed_check_output(&self, task_id: &str) -> Option<String> {
        let request = GetTaskRequest { task: task_id.to_owned() };
        let task = call!(self, get_task, request).ok()?.task?;
        let container = task.status?.container?;

        let engine = Engine::new(self, Some(&task.node_id));
        let inspect = engine.inspect_container(&container.container_id).await.ok()?;
        last_failure_output(&inspect.state.health.as_ref()?.log)
    }

    /// Returns the latest lines that mention an error, of those that the tasks of a service have
    /// written `since`. A log that is denied yields no lines.
    pub async fn logged_errors(
        &self,
        service: &str,
        since: SystemTime,
    ) -> Result<Vec<String>, LogUnavailable> {
        let (tail, result) = self.read_log_tail(log_tail::service_request(service, since)).await;
        let lines = tail.errors();
        if lines.is_empty() { result.map(|()| lines) } else { Ok(lines) }
    }

    /// Returns the lines that arrive in time, and whether others may be missing.
    async fn read_log_tail(
        &self,
        request: SubscribeLogsRequest,
    ) -> (log_tail::LogTail, Result<(), LogUnavailable>) {
        let mut tail = log_tail::LogTail::default();
        let read = async {
            let mut stream = self.logs().subscribe_logs(request).await?.into_inner();
            while let Some(batch) = stream.message().await? {
                tail.extend(batch);
            }
            Ok::<_, Status>(())
        };

        let result = match timeout(log_tail::TIMEOUT, read).await {
            Ok(Ok(())) => Ok(()),
            // A retry would not help with these.
            Ok(Err(status)) if matches!(status.code(), Code::PermissionDenied | Code::NotFound) => {
                Ok(())
            }
            Ok(Err(_)) | Err(_) => Err(LogUnavailable),
        };
        (tail, result)
    }
}

/// Returns the latest output since a check has last passed. A check that was killed with its
/// container has none, so the one before it is used.
fn last_failure_output(checks: &[HealthcheckResult]) -> Option<String> {
    let failures = checks.iter().rev().take_while(|check| check.exit_code != 0);
    let output = failures.map(|check| check.output.trim()).find(|output| !output.is_empty())?;

    let mut line = sanitize::escape_single_line(output).into_owned();
    sanitize::truncate_middle(&mut line, MAX_CHECK_OUTPUT_BYTES);
    Some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_the_output_only_of_a_check_that_still_fails() {
        let check = |exit_code, output: &str| HealthcheckResult {
            exit_code,
            output: output.to_owned(),
            ..HealthcheckResult::default()
        };

        let failing = [check(1, "old"), check(1, "no\nroute\n"), check(137, "")];
        assert_eq!(last_failure_output(&failing).as_deref(), Some("no\\nroute"));
        assert_eq!(last_failure_output(&[check(1, "starting"), check(0, "fine")]), None);
    }
}
