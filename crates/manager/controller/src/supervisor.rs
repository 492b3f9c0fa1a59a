//! Panic handling for a component that has its own loop, such as the orchestrator or the
//! dispatcher. The component is restarted with backoff, and is listed in [`Statuses`] like a
//! controller.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use swarm_throttle::Backoff;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::status::{Failure, FailureKind, Status, Statuses, sanitize_cause};

/// Delays after consecutive panics. The maximum is how long a user waits after removing the cause.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Time without a panic after which a restarted component has recovered.
const RECOVERY_TIME: Duration = Duration::from_secs(60);
/// Key of a panic outside any job.
const NO_JOB: &str = "";

/// Runs one component and reports its panics. The status is listed until this is dropped.
pub struct Supervisor {
    status: Arc<Mutex<Status>>,
    clock: Clock,
}

impl Supervisor {
    /// Adds the component to `statuses`.
    pub fn new(name: &'static str, statuses: &Statuses, clock: Clock) -> Self {
        Self { status: statuses.register(name), clock }
    }

    /// Runs the future that `start` returns, and starts another after each panic. Returns the
    /// result of the first that does not panic, or `Ok` if `stop` is canceled between two runs. The
    /// future itself must return when `stop` is canceled.
    pub async fn run<F, E>(
        &self,
        stop: &CancellationToken,
        mut start: impl FnMut() -> F,
    ) -> Result<(), E>
    where
        F: Future<Output = Result<(), E>>,
    {
        self.status.lock().jobs = 1;

        loop {
            let message = match self.run_once(start()).await {
                Ok(result) => return result,
                Err(panic) => panic_message(&*panic).to_owned(),
            };

            // The next run does not know the failed jobs of this one, and could never clear them.
            self.status.lock().failing.retain(|failure| failure.key == NO_JOB);

            let delay = self.record_panic(NO_JOB, &message);
            if stop.run_until_cancelled(sleep(delay)).await.is_none() {
                return Ok(());
            }
        }
    }

    async fn run_once<F: Future>(&self, component: F) -> std::thread::Result<F::Output> {
        let mut component = pin!(AssertUnwindSafe(component).catch_unwind());
        self.status.lock().running = 1;

        if let Ok(outcome) = timeout(RECOVERY_TIME, &mut component).await {
            return self.finish_run(outcome);
        }

        self.record_success(NO_JOB);
        self.finish_run(component.await)
    }

    fn finish_run<T>(&self, outcome: T) -> T {
        let mut status = self.status.lock();
        status.running = 0;
        status.runs += 1;
        outcome
    }

    /// Reports a panic that the component has caught in its job `key`, until
    /// [`Self::record_success`] is called. Returns the delay before the job should be retried.
    pub fn record_panic(&self, key: &str, message: &str) -> Duration {
        let cause = sanitize_cause(&format!("panicked: {message}"));
        let now = self.clock.now();

        let mut status = self.status.lock();
        let previous = status.failing.extract_if(.., |failure| failure.key == key).next();
        if previous.as_ref().is_none_or(|previous| previous.cause != cause) {
            let controller = status.name;
            tracing::warn!(controller, job = key, error = cause, "job failed; retrying");
        }

        let (since, count) = match previous {
            Some(previous) => (previous.since, previous.count.saturating_add(1)),
            None => (now, 1),
        };
        let failure =
            Failure { key: key.to_owned(), kind: FailureKind::Panic, cause, since, count };
        status.failing.push(failure);
        status.failures += 1;

        BACKOFF.delay(count)
    }

    /// Stops reporting the job `key`, and resets its backoff.
    pub fn record_success(&self, key: &str) {
        let mut status = self.status.lock();
        let failure = status.failing.extract_if(.., |failure| failure.key == key).next();
        if failure.is_some() {
            tracing::info!(controller = status.name, job = key, "job recovered");
        }
    }
}

/// Returns the message in the payload of a panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
    message.unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn restarts_with_backoff_and_returns_the_first_error() {
        let statuses = Statuses::default();
        let supervisor = Supervisor::new("component", &statuses, Clock::system());
        let started_at = Instant::now();

        let mut runs = 0;
        let start = || {
            runs += 1;
            let is_poisoned = runs <= 7;
            async move {
                assert!(!is_poisoned, "poisoned");
                Err("store failed")
            }
        };
        let result = supervisor.run(&CancellationToken::new(), start).await;

        assert_eq!(result, Err("store failed"));
        assert_eq!(started_at.elapsed().as_secs(), 1 + 2 + 4 + 8 + 16 + 30 + 30);

        let failure = statuses.list().remove(0).failing.remove(0);
        assert_eq!((failure.cause.as_str(), failure.count), ("panicked: poisoned", 7));
    }
}
