//! Runs the jobs of one controller, each run in its own task. Every call into the controller is
//! guarded against panics, which requires the default `panic = "unwind"`.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use swarm_raft_store::{Store, Subscription};
use swarm_throttle::Backoff;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::changes::{Tasks, wait_for_commit};
use crate::clock::Clock;
use crate::controller::{JobError, Next, Timer};
use crate::erased::{ErasedController, ErasedJob};
use crate::status::{Failure, FailureKind, Status, Statuses, sanitize_cause};
use crate::supervisor::panic_message;

#[cfg(not(panic = "unwind"))]
compile_error!("a panic in a controller must not abort the daemon");

/// Time after an error before a change, which may have removed its cause, repeats the job.
const ERROR_PAUSE: Duration = Duration::from_secs(1);
/// Fraction by which a backoff is randomly shortened, so that jobs do not retry simultaneously.
const JITTER: f64 = 0.2;

type RunResult = Result<Next, JobError>;

/// The schedule of one job.
struct JobState {
    job: Arc<dyn ErasedJob>,
    /// Time at which the job became or becomes due. `None` if it waits for a change.
    due_at: Option<Instant>,
    paused_until: Instant,
    /// Number of consecutive runs with this input that requested a backoff.
    retries: u32,
    failure: Option<Failure>,
}

impl JobState {
    fn new(job: Arc<dyn ErasedJob>, first_delay: Duration) -> Self {
        let now = Instant::now();
        let due_at = now.checked_add(first_delay);
        Self { job, due_at, paused_until: now, retries: 0, failure: None }
    }

    /// Makes the job due after `delay`, unless it is due earlier.
    fn schedule(&mut self, delay: Duration) {
        // A delay that overflows the clock never ends.
        let Some(requested) = Instant::now().checked_add(delay) else { return };
        if self.due_at.is_none_or(|due_at| requested < due_at) {
            self.due_at = Some(requested);
        }
    }

    fn starts_at(&self) -> Option<Instant> {
        Some(self.due_at?.max(self.paused_until))
    }
}

/// A run in progress.
struct Run {
    task: AbortHandle,
    started_at: Instant,
    /// `None` once the run has timed out. A run that blocks its thread cannot be aborted, and stays
    /// in progress so that retries do not block further threads.
    deadline: Option<Instant>,
}

pub(crate) struct Driver {
    controller: ErasedController,
    commits: Subscription,
    clock: Clock,
    status: Arc<Mutex<Status>>,
    jobs: BTreeMap<String, JobState>,
    runs: BTreeMap<String, Run>,
    tasks: JoinSet<RunResult>,
    /// A panic in `inputs`, and the time of the next call. No job starts in the meantime, because
    /// it would act on outdated inputs.
    inputs_failure: Option<(Failure, Instant)>,
    /// A panic in `is_relevant`. From then on, every change is relevant.
    filter_failure: Option<Failure>,
}

impl Driver {
    pub fn new(
        controller: ErasedController,
        store: &Store,
        clock: Clock,
        statuses: &Statuses,
    ) -> Self {
        Self {
            status: statuses.register(controller.name),
            controller,
            commits: store.subscribe(),
            clock,
            jobs: BTreeMap::new(),
            runs: BTreeMap::new(),
            tasks: JoinSet::new(),
            inputs_failure: None,
            filter_failure: None,
        }
    }

    pub async fn run(mut self, stop: CancellationToken) {
        self.refresh();
        while !stop.is_cancelled() {
            self.abort_hung_runs();
            self.start_due_jobs();
            self.publish_status();
            stop.run_until_cancelled(self.handle_next_event()).await;
        }

        if self.controller.finish_on_stop {
            let finished = async { while self.tasks.join_next().await.is_some() {} };
            // A hung run is aborted below.
            let _ = timeout(self.controller.timeout, finished).await;
        }
        self.tasks.shutdown().await;
    }

    async fn handle_next_event(&mut self) {
        let timer = self.next_timer();
        let tasks = if self.jobs.is_empty() { Tasks::Ignored } else { self.controller.tasks };
        let commit = wait_for_commit(&mut self.commits, tasks, self.controller.is_relevant);

        // Commits come first, so that a job does not start with an input that it has just changed.
        tokio::select! {
            biased;
            result = AssertUnwindSafe(commit).catch_unwind() => {
                if let Err(panic) = result {
                    self.disable_filter(panic);
                }
                self.refresh();
            }
            () = self.controller.signal.fired() => self.refresh(),
            Some(ended) = self.tasks.join_next_with_id() => self.finish(ended),
            () = wait_until(timer) => {
                if self.inputs_failure.is_some() {
                    self.refresh();
                }
            }
        }

        // Constant commits must neither hide the end of a run nor occupy this thread.
        while let Some(ended) = self.tasks.try_join_next_with_id() {
            self.finish(ended);
        }
        tokio::task::consume_budget().await;
    }

    fn next_timer(&self) -> Option<Instant> {
        let deadlines = self.runs.values().filter_map(|run| run.deadline);
        let start = self.next_job().map(|(starts_at, _)| starts_at);
        let refresh = self.inputs_failure.as_ref().map(|(_, retry_at)| *retry_at);
        deadlines.chain(start).chain(refresh).min()
    }

    fn disable_filter(&mut self, panic: Box<dyn Any + Send>) {
        let failure = self.record_failure(None, "", FailureKind::Panic, &describe_panic(panic));
        self.filter_failure = Some(failure);
        self.controller.is_relevant = |_| true;
    }

    /// Brings the jobs up to date after a wake-up.
    fn refresh(&mut self) {
        if self.inputs_failure.as_ref().is_some_and(|(_, retry_at)| *retry_at > Instant::now()) {
            return;
        }

        let previous = self.inputs_failure.take().map(|(failure, _)| failure);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.update_jobs())) {
            let cause = describe_panic(panic);
            let failure = self.record_failure(previous, "", FailureKind::Panic, &cause);
            let retry_at = Instant::now() + self.backoff(failure.count, Duration::MAX);
            self.inputs_failure = Some((failure, retry_at));
        }
    }

    fn update_jobs(&mut self) {
        let view = self.commits.resync();
        let wanted = (self.controller.inputs)(&view);
        self.jobs.retain(|key, _| wanted.inputs.contains_key(key));

        for (key, job) in wanted.inputs {
            let Some(state) = self.jobs.get_mut(&key) else {
                let first_delay = job.first_delay(&key);
                self.jobs.insert(key, JobState::new(job, first_delay));
                continue;
            };

            let has_changed = !job.has_same_input(&*state.job);
            if has_changed {
                state.job = job;
                state.retries = 0;
            }
            if has_changed || wanted.is_single {
                state.schedule(Duration::ZERO);
            }
        }
    }

    /// Returns the start time and key of the next job, or `None` if none can start.
    fn next_job(&self) -> Option<(Instant, &String)> {
        if self.inputs_failure.is_some() || self.runs.len() >= self.controller.concurrency {
            return None;
        }

        let idle = self.jobs.iter().filter(|(key, _)| !self.runs.contains_key(*key));
        idle.filter_map(|(key, state)| Some((state.starts_at()?, key))).min()
    }

    fn start_due_jobs(&mut self) {
        let now = Instant::now();
        while let Some((_, key)) = self.next_job().filter(|(starts_at, _)| *starts_at <= now) {
            let key = key.clone();
            let Some(state) = self.jobs.get_mut(&key) else { return };
            state.due_at = None;

            let task = self.tasks.spawn(state.job.clone().run(key.clone()));
            let deadline = Some(now + self.controller.timeout);
            self.runs.insert(key, Run { task, started_at: now, deadline });
        }
    }

    fn abort_hung_runs(&mut self) {
        let now = Instant::now();
        let mut hung = Vec::new();
        for (key, run) in &mut self.runs {
            if run.deadline.take_if(|deadline| *deadline <= now).is_some() {
                run.task.abort();
                hung.push(key.clone());
            }
        }

        for key in hung {
            let cause = format!("timed out after {} s", self.controller.timeout.as_secs());
            self.fail(&key, FailureKind::Timeout, &cause);
        }
    }

    fn finish(&mut self, ended: Result<(Id, RunResult), JoinError>) {
        let id = match &ended {
            Ok((id, _)) => *id,
            Err(error) => error.id(),
        };
        let run = self.runs.extract_if(.., |_, run| run.task.id() == id).next();
        let Some((key, run)) = run else { return };

        let mut status = self.status.lock();
        status.runs += 1;
        status.run_time += run.started_at.elapsed();
        drop(status);

        match ended {
            Ok((_, Ok(next))) => self.succeed(&key, next),
            // Usually the term ends before the retry, but the quorum may also return.
            Ok((_, Err(JobError::LeadershipLost))) => {
                self.reschedule(&key, Next::after(ERROR_PAUSE).not_before(ERROR_PAUSE));
            }
            Ok((_, Err(error))) => self.fail(&key, FailureKind::Error, &error.to_string()),
            Err(error) if error.is_panic() => {
                self.fail(&key, FailureKind::Panic, &describe_panic(error.into_panic()));
            }
            // The timeout was recorded when the run was aborted.
            Err(_) => {}
        }
    }

    fn succeed(&mut self, key: &str, next: Next) {
        let Some(state) = self.jobs.get_mut(key) else { return };
        if state.failure.take().is_some() {
            tracing::info!(controller = self.controller.name, job = key, "job recovered");
        }
        self.reschedule(key, next);
    }

    fn fail(&mut self, key: &str, kind: FailureKind, cause: &str) {
        let previous = self.jobs.get_mut(key).and_then(|state| state.failure.take());
        let failure = self.record_failure(previous, key, kind, cause);

        // Changes do not shorten the backoff after a panic, or a busy cluster would flood the log.
        let delay = self.backoff(failure.count, Duration::MAX);
        let pause = if kind == FailureKind::Panic { delay } else { delay.min(ERROR_PAUSE) };
        self.reschedule(key, Next::after(delay).not_before(pause));

        if let Some(state) = self.jobs.get_mut(key) {
            state.failure = Some(failure);
        }
    }

    /// Schedules the next run. A job that changed during its run remains due.
    fn reschedule(&mut self, key: &str, next: Next) {
        let Some(state) = self.jobs.get(key) else { return };
        let retries = state.retries.saturating_add(1);
        let (delay, retries) = match next.timer {
            Timer::Never => (None, 0),
            Timer::After(delay) => (Some(delay), 0),
            Timer::Backoff { limit } => (Some(self.backoff(retries, limit)), retries),
        };

        let Some(state) = self.jobs.get_mut(key) else { return };
        state.retries = retries;
        state.paused_until = Instant::now() + next.pause;
        if let Some(delay) = delay {
            state.schedule(delay);
        }
    }

    /// Returns the delay after `failures` consecutive failures, with jitter.
    fn backoff(&self, failures: u32, limit: Duration) -> Duration {
        let max = self.controller.max_retry_delay.min(limit);
        let delay = Backoff::new(self.controller.min_retry_delay, max).delay(failures);
        delay.mul_f64(1.0 - JITTER * rand::random::<f64>())
    }

    /// Counts a failure, and logs it unless it repeats the previous one.
    fn record_failure(
        &self,
        previous: Option<Failure>,
        key: &str,
        kind: FailureKind,
        cause: &str,
    ) -> Failure {
        let cause = sanitize_cause(cause);

        self.status.lock().failures += 1;
        if previous.as_ref().is_none_or(|previous| previous.cause != cause) {
            let controller = self.controller.name;
            tracing::warn!(controller, job = key, error = cause, "job failed; retrying");
        }

        let (since, count) = match previous {
            Some(previous) => (previous.since, previous.count.saturating_add(1)),
            None => (self.clock.now(), 1),
        };
        Failure { key: key.to_owned(), kind, cause, since, count }
    }

    fn publish_status(&self) {
        let of_inputs = self.inputs_failure.iter().map(|(failure, _)| failure);
        let of_jobs = self.jobs.values().filter_map(|state| state.failure.as_ref());

        let mut status = self.status.lock();
        status.jobs = self.jobs.len();
        status.running = self.runs.len();
        status.failing = of_inputs.chain(&self.filter_failure).chain(of_jobs).cloned().collect();
    }
}

async fn wait_until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

fn describe_panic(panic: Box<dyn Any + Send>) -> String {
    format!("panicked: {}", panic_message(&*panic))
}
