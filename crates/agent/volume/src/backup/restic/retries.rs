//! Limits the time for which restic repeats a failed request.
//!
//! restic retries for 15 minutes, even if the bucket does not exist, and has no option for that
//! time. A user or a stopped service would wait that long, whereas a long transfer should outlast a
//! short outage. restic reports its retries only as text:
//! <https://github.com/restic/restic/blob/v0.18.1/cmd/restic/global.go#L653-L663>.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::output::headline;
use crate::backup::error::Result;
use crate::job::{ErrorKind, JobError};

/// Maximum number of requests that are tracked. restic sends only a few at a time.
const MAX_REQUESTS: usize = 1000;

/// Time after the first failure of a request from which another failure ends the job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryTimeout {
    /// For a target that has not responded yet, and while a service is stopped for a backup.
    Short,
    /// For a transfer, after the target has responded.
    Long,
}

impl RetryTimeout {
    fn duration(self) -> Duration {
        match self {
            Self::Short => Duration::from_secs(10),
            Self::Long => Duration::from_secs(5 * 60),
        }
    }
}

/// The requests that restic is repeating.
pub struct Retries {
    retry_timeout: RetryTimeout,
    first_failures: HashMap<String, Instant>,
}

impl Retries {
    pub fn new(retry_timeout: RetryTimeout) -> Self {
        Self { retry_timeout, first_failures: HashMap::new() }
    }

    /// Returns whether `line` is about a retry. Fails if a request has been failing for too long.
    pub fn observe(&mut self, line: &str, now: Instant) -> Result<bool> {
        if let Some((request, _)) = line.split_once(" operation successful after ") {
            self.first_failures.remove(request);
            return Ok(true);
        }

        let Some((request, rest)) = line.split_once(" returned error, retrying after ") else {
            return Ok(false);
        };
        let first_failed_at = *self.first_failures.entry(headline(request)).or_insert(now);
        let is_recent = now - first_failed_at < self.retry_timeout.duration();
        if is_recent && self.first_failures.len() < MAX_REQUESTS {
            return Ok(true);
        }

        let cause = rest.split_once(": ").map_or(rest, |(_delay, cause)| cause);
        let message = format!("failed to access the backup target: {}", headline(cause));
        Err(JobError::new(ErrorKind::Unreachable, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILURE: &str = "List(lock) returned error, retrying after 1.2s: connection refused";

    #[test]
    fn only_a_lasting_failure_ends_the_job() {
        let start = Instant::now();
        let retry_time = RetryTimeout::Short.duration();
        let mut retries = Retries::new(RetryTimeout::Short);

        assert_eq!(retries.observe(FAILURE, start), Ok(true));
        let success = "List(lock) operation successful after 1 retries";
        assert_eq!(retries.observe(success, start), Ok(true));
        assert_eq!(retries.observe(FAILURE, start + retry_time), Ok(true));

        let error = retries.observe(FAILURE, start + 2 * retry_time).unwrap_err();
        assert_eq!(error.message, "failed to access the backup target: connection refused");
    }

    #[test]
    fn transfer_outlasts_a_short_outage() {
        let start = Instant::now();
        let mut retries = Retries::new(RetryTimeout::Long);

        for seconds in [0, 30, 240] {
            assert_eq!(retries.observe(FAILURE, start + Duration::from_secs(seconds)), Ok(true));
        }
        assert!(retries.observe(FAILURE, start + Duration::from_secs(300)).is_err());
    }
}
