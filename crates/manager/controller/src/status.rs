//! The state of the running controllers, for metrics and problems.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::text::sanitize;
use swarm_api::time::UnixTime;

/// Number of consecutive errors from which a job needs attention. Single errors are normal, for
/// example when a user changes an object at the same time.
const PERSISTENT_ERRORS: u32 = 3;
/// Maximum length of a cause in bytes.
const MAX_CAUSE_LEN: usize = 1000;

/// The statuses of one manager's controllers. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Statuses(Arc<Mutex<Vec<Weak<Mutex<Status>>>>>);

impl Statuses {
    /// Returns the status of each running controller, sorted by name.
    pub fn list(&self) -> Vec<Status> {
        let running: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let mut statuses: Vec<Status> =
            running.iter().map(|status| status.lock().clone()).collect();
        statuses.sort_by_key(|status| status.name);
        statuses
    }

    /// Adds a status, which is listed until it is dropped.
    pub(crate) fn register(&self, name: &'static str) -> Arc<Mutex<Status>> {
        let status = Arc::new(Mutex::new(Status { name, ..Status::default() }));

        let mut all = self.0.lock();
        all.retain(|status| status.strong_count() > 0);
        all.push(Arc::downgrade(&status));
        status
    }
}

/// The state of one controller. The counters of a leader's controller start at zero in each term.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// See [`crate::Controller::NAME`].
    pub name: &'static str,
    /// Number of existing jobs.
    pub jobs: usize,
    /// Number of runs in progress.
    pub running: usize,
    /// Number of runs that have ended.
    pub runs: u64,
    /// Total duration of those runs.
    pub run_time: Duration,
    /// Number of errors, panics and timeouts.
    pub failures: u64,
    /// The jobs whose last run failed.
    pub failing: Vec<Failure>,
}

/// Consecutive failures of one job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Key of the job. Empty for a single job, and for a panic outside any job.
    pub key: String,
    /// Kind of the latest failure.
    pub kind: FailureKind,
    /// Cause of the latest failure, as one line of bounded length.
    pub cause: String,
    /// Time of the first failure.
    pub since: UnixTime,
    /// Number of failures.
    pub count: u32,
}

impl Failure {
    /// Returns whether the failure is reported as a problem.
    pub fn needs_attention(&self) -> bool {
        self.kind != FailureKind::Error || self.count >= PERSISTENT_ERRORS
    }
}

/// Converts text to the form of [`Failure::cause`].
pub(crate) fn sanitize_cause(cause: &str) -> String {
    let mut cause = sanitize::escape_single_line(cause).into_owned();
    sanitize::truncate_middle(&mut cause, MAX_CAUSE_LEN);
    cause
}

/// The way in which a job failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The job returned an error.
    Error,
    /// The job panicked.
    Panic,
    /// The job exceeded [`crate::Controller::TIMEOUT`].
    Timeout,
}
