//! Limits the time for which restic repeats a failed request.
//!
//! restic retries for 15 minutes, even if the bucket does not exist, and has no option for that
//! time. A user or a stopped service would wait that long. restic reports its retries only as text:
//! <https://github.com/restic/restic/blob/v0.18.1/cmd/restic/global.go#L653-L663>.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::output::headline;
use crate::backup::error::Result;
use crate::job::{ErrorKind, JobError};

/// Time after the first failure of a request from which another failure ends the job.
const RETRY_TIME: Duration = Duration::from_secs(10);
/// Maximum number of requests that are tracked. restic sends only a few at a time.
const MAX_REQUESTS: usize = 1000;

/// The time of the first failure of each request that restic is repeating.
#[derive(Default)]
pub struct Retries(HashMap<String, Instant>);

impl Retries {
    /// Returns whether `line` is about a retry. Fails if a request has been failing for too long.
    pub fn observe(&mut self, line: &str, now: Instant) -> Result<bool> {
        if let Some((request, _)) = line.split_once(" operation successful after ") {
            self.0.remove(request);
            return Ok(true);
        }

        let Some((request, rest)) = line.split_once(" returned error, retrying after ") else {
            return Ok(false);
        };
        let first_failed_at = *self.0.entry(headline(request)).or_insert(now);
        if now - first_failed_at < RETRY_TIME && self.0.len() < MAX_REQUESTS {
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
        let mut retries = Retries::default();

        assert_eq!(retries.observe(FAILURE, start), Ok(true));
        let success = "List(lock) operation successful after 1 retries";
        assert_eq!(retries.observe(success, start), Ok(true));
        assert_eq!(retries.observe(FAILURE, start + RETRY_TIME), Ok(true));

        let error = retries.observe(FAILURE, start + 2 * RETRY_TIME).unwrap_err();
        assert_eq!(error.message, "failed to access the backup target: connection refused");
    }
}
