//! The trait that background work implements, and the values that it exchanges with the driver.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use swarm_raft_store::{Change, StoreError, View};

use crate::changes::{Signal, Tasks};

/// A kind of recurring job.
///
/// A run can be dropped at any `await` and is then repeated, possibly by another manager, so it
/// must be idempotent. Runs with the same key never overlap.
pub trait Controller: Send + Sync + 'static {
    /// The state on which a job depends, or `()` for [`Jobs::single`].
    type Input: Clone + PartialEq + Send + Sync + 'static;

    /// Unique name in logs, metrics and problems, such as `auto-update`.
    const NAME: &'static str;
    /// Maximum number of runs in progress.
    const CONCURRENCY: usize = 1;
    /// Whether [`Self::is_relevant`] receives changes to tasks while at least one job exists.
    const TASKS: Tasks = Tasks::Ignored;
    /// Duration after which a run counts as hung and is dropped.
    const TIMEOUT: Duration = Duration::from_secs(600);
    /// Delay after the first failure. It doubles with each further one.
    const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
    /// Longest delay between retries.
    const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
    /// Whether stopping waits for the runs in progress, for work that writes files on a blocking
    /// thread and would otherwise outlive the manager.
    const FINISH_ON_STOP: bool = false;

    /// Returns whether a change wakes the controller, which then calls [`Self::inputs`] again.
    fn is_relevant(change: &Change) -> bool;

    /// Returns a source of wake-ups outside the store.
    fn signal(&self) -> Signal {
        Signal::never()
    }

    /// Returns the jobs that should exist. The run of a job that has disappeared is completed.
    fn inputs(&self, view: &View) -> Jobs<Self::Input>;

    /// Returns the delay before the first run of a job, unless it changes earlier.
    fn first_delay(&self, _key: &str) -> Duration {
        Duration::ZERO
    }

    /// Runs a job once. The driver logs and reports an error, which must not contain secrets.
    fn run(
        &self,
        key: &str,
        input: Self::Input,
    ) -> impl Future<Output = Result<Next, JobError>> + Send;
}

/// The jobs of a controller: a single one, or collected pairs of a key, such as an object ID, and
/// an input. A keyed job runs again when its input changes.
pub struct Jobs<I> {
    pub(crate) inputs: BTreeMap<String, I>,
    pub(crate) is_single: bool,
}

impl Jobs<()> {
    /// Returns one job with an empty key, which runs again after every wake-up.
    pub fn single() -> Self {
        Self::single_if(true)
    }

    /// Like [`Self::single`], but returns no job unless `is_needed`.
    pub fn single_if(is_needed: bool) -> Self {
        let job = is_needed.then(|| (String::new(), ()));
        Self { inputs: job.into_iter().collect(), is_single: true }
    }
}

impl<I> Jobs<I> {
    /// Returns no job.
    pub fn none() -> Self {
        Self { inputs: BTreeMap::new(), is_single: false }
    }

    /// Returns a job with an empty key if there is an input. It runs again when the input changes.
    pub fn with_input(input: Option<I>) -> Self {
        input.into_iter().map(|input| (String::new(), input)).collect()
    }

    /// Returns the inputs by key.
    pub fn into_inputs(self) -> BTreeMap<String, I> {
        self.inputs
    }
}

impl<I> FromIterator<(String, I)> for Jobs<I> {
    fn from_iter<T: IntoIterator<Item = (String, I)>>(jobs: T) -> Self {
        Self { inputs: jobs.into_iter().collect(), is_single: false }
    }
}

/// When a job runs again, measured from the end of its run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Next {
    pub(crate) timer: Timer,
    pub(crate) pause: Duration,
}

/// When a job runs again if nothing changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    Never,
    After(Duration),
    Backoff { limit: Duration },
}

impl Next {
    /// Only after a change.
    pub fn on_change() -> Self {
        Self { timer: Timer::Never, pause: Duration::ZERO }
    }

    /// After `delay`, or earlier after a change.
    pub fn after(delay: Duration) -> Self {
        Self { timer: Timer::After(delay), pause: Duration::ZERO }
    }

    /// Without a delay, because more work remains.
    pub fn immediately() -> Self {
        Self::after(Duration::ZERO)
    }

    /// With backoff of at most `limit`, or earlier after a change. This is for a failure that the
    /// job has stored in its object, such as an unreachable webhook, so that it is not reported
    /// twice.
    pub fn retry_within(limit: Duration) -> Self {
        Self { timer: Timer::Backoff { limit }, pause: Duration::ZERO }
    }

    /// Prevents any run during `pause`, which coalesces bursts of changes.
    #[must_use]
    pub fn not_before(self, pause: Duration) -> Self {
        Self { pause, ..self }
    }
}

/// The reason why a run did not complete.
#[derive(Debug, thiserror::Error)]
pub enum JobError {
    /// This manager can no longer write. The next leader runs the job, so this is not a failure.
    #[error("this manager is no longer the leader")]
    LeadershipLost,
    /// The job is reported as failing and retried with backoff.
    #[error(transparent)]
    Failed(Box<dyn Error + Send + Sync>),
}

impl JobError {
    /// Returns a failure with an error or a message as its cause.
    pub fn failed(cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Failed(cause.into())
    }
}

impl From<StoreError> for JobError {
    fn from(error: StoreError) -> Self {
        // A leader that is cut off learns this from its writes before Raft ends its term.
        if error.is_leadership_lost() || matches!(error, StoreError::NoQuorum { .. }) {
            return Self::LeadershipLost;
        }
        Self::failed(error)
    }
}
