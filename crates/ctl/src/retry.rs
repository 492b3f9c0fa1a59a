//! Repeats a change when the object was changed by somebody else: it is read, changed and written again. So no change is
//! lost, and no command has to be run twice.

use std::fmt::Display;
use std::time::Duration;

use anyhow::{Error, Result, anyhow};
use tokio::time::{Instant, sleep};

use crate::error::is_stale;

/// Longest time for the attempts, enough for dozens of concurrent writers.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Each pause between two attempts is longer than the one before by this.
const BACKOFF_STEP: Duration = Duration::from_millis(10);
/// Longest pause, ten times what a manager needs for a change.
const MAX_BACKOFF: Duration = Duration::from_millis(200);

/// The attempts at one change.
pub struct Retry {
    started: Instant,
    delay: Duration,
}

impl Retry {
    /// Begins before the first attempt.
    pub fn new() -> Self {
        Retry { started: Instant::now(), delay: Duration::ZERO }
    }

    /// Waits before another attempt after `error`, or returns why there is none. `what` names the object, such as `service
    /// web`.
    pub async fn backoff(&mut self, error: Error, object: impl Display) -> Result<()> {
        if !is_stale(&error) {
            return Err(error);
        }
        if self.started.elapsed() >= RETRY_TIMEOUT {
            return Err(anyhow!("others keep changing {object}: run the command again"));
        }
        sleep(self.delay).await;
        self.delay = (self.delay + BACKOFF_STEP).min(MAX_BACKOFF);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;
    use crate::error::DaemonError;

    fn rpc_error(code: Code) -> Error {
        DaemonError { code, message: "based on version 27, now at version 28".into() }.into()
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
        assert_eq!(message, "others keep changing service web: run the command again");
    }

    #[tokio::test]
    async fn does_not_retry_other_errors() {
        let result = Retry::new().backoff(rpc_error(Code::NotFound), "service web").await;
        assert!(crate::error::is_not_found(&result.unwrap_err()));
    }
}
