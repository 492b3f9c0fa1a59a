//! Retry policy for read-modify-write updates that conflict with a concurrent writer. Retrying
//! prevents lost updates without requiring the user to rerun the command.

use std::time::Duration;

use swarm_throttle::{Backoff, Delays};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::CallError;

/// Total retry time, sufficient for dozens of concurrent writers.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Delays between attempts. The maximum is about ten times the latency of a manager write.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));

/// Retry state for one update.
pub struct Retry {
    started: Instant,
    delays: Delays,
}

impl Retry {
    /// Starts the retry timer. Call this before the first attempt.
    pub fn new() -> Self {
        Retry { started: Instant::now(), delays: BACKOFF.delays() }
    }

    /// Sleeps before the next attempt. Fails if `error` is not a version conflict or the timeout
    /// has expired. `object` is used in the error message, e.g. `service web`.
    pub async fn backoff(&mut self, error: CallError, object: &str) -> Result<(), CallError> {
        if !matches!(&error, CallError::Rejected(status) if status.code() == Code::Aborted) {
            return Err(error);
        }

        if self.started.elapsed() >= RETRY_TIMEOUT {
            return Err(CallError::Rejected(Status::aborted(format!(
                "failed to update {object}: too many concurrent modifications; try again"
            ))));
        }

        sleep(self.delays.next_delay()).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rpc_error(code: Code) -> CallError {
        CallError::Rejected(Status::new(code, "based on version 27, current version is 28"))
    }

    #[tokio::test(start_paused = true)]
    async fn retries_version_conflicts_until_timeout() {
        let mut retry = Retry::new();
        let mut attempts = 0;
        let message = loop {
            match retry.backoff(rpc_error(Code::Aborted), "service web").await {
                Ok(()) => attempts += 1,
                Err(error) => break error.to_string(),
            }
        };
        assert!(attempts > 100, "{attempts}");
        assert_eq!(
            message,
            "failed to update service web: too many concurrent modifications; try again"
        );
    }

    #[tokio::test]
    async fn does_not_retry_other_errors() {
        let result = Retry::new().backoff(rpc_error(Code::NotFound), "service web").await;
        assert!(matches!(result, Err(CallError::Rejected(s)) if s.code() == Code::NotFound));
    }
}
