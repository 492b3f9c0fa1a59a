//! Runs checks in isolation. One that hangs or panics becomes a problem of unknown severity.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use swarm_api::time::UnixTime;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use crate::{Kind, Object, Problem, Report, Severity};

const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for all checks and probes of one node or of the leader, when they run for `doctor`.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(7);
/// Time for which `doctor` waits for all nodes and the leader, so that it responds within 10
/// seconds. It leaves them the time to report which of their probes has timed out.
pub const DIAGNOSIS_TIMEOUT: Duration = Duration::from_millis(8500);

pub const CHECK_FAILED: Kind = Kind::new(
    "check-failed",
    Severity::Unknown,
    "A check did not finish, so the problems that it would find are not listed.",
);

/// Derives problems from a state `S`, such as a store view. It runs periodically on a blocking
/// thread, so it must be cheap and must not use the network.
pub trait Check<S>: Send + Sync + 'static {
    /// Returns all kinds that the check reports.
    fn kinds(&self) -> &'static [Kind];

    /// Adds the problems at `now`.
    fn check(&self, state: &S, now: UnixTime, report: &mut Report);

    /// Runs only this check, on the current thread.
    fn problems(&self, state: &S, now: UnixTime) -> Vec<Problem> {
        let mut report = Report::default();
        self.check(state, now, &mut report);
        report.problems
    }
}

/// A check that sends packets or is otherwise expensive. It runs only for `doctor`.
pub trait Probe<S>: Send + Sync + 'static {
    /// Returns all kinds that the probe reports.
    fn kinds(&self) -> &'static [Kind];

    fn probe<'a>(&'a self, state: &'a S) -> BoxFuture<'a, Report>;
}

/// Selects what [`Checks::run`] runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    Checks,
    ChecksAndProbes,
}

/// The registered checks and probes of a state `S`. Clones share the start times of problems.
#[derive(Clone)]
pub struct Checks<S> {
    checks: Vec<(Arc<dyn Check<S>>, Arc<Source>)>,
    probes: Vec<(Arc<dyn Probe<S>>, Arc<Source>)>,
}

impl<S> Default for Checks<S> {
    fn default() -> Self {
        Self { checks: Vec::new(), probes: Vec::new() }
    }
}

impl<S: Clone + Send + Sync + 'static> Checks<S> {
    pub fn add(&mut self, check: impl Check<S>) {
        let source = Source::new(check.kinds());
        self.checks.push((Arc::new(check), source));
    }

    pub fn add_probe(&mut self, probe: impl Probe<S>) {
        let source = Source::new(probe.kinds());
        self.probes.push((Arc::new(probe), source));
    }

    /// Returns the declared kinds, each with the depth that finds it.
    pub fn kinds(&self) -> Vec<(Kind, Depth)> {
        let mut kinds = Vec::new();
        for (_, source) in &self.checks {
            kinds.extend(source.kinds.iter().map(|kind| (*kind, Depth::Checks)));
        }
        for (_, source) in &self.probes {
            kinds.extend(source.kinds.iter().map(|kind| (*kind, Depth::ChecksAndProbes)));
        }
        kinds
    }

    /// Returns all problems at `now`. Each has a start time.
    pub async fn run(&self, state: &S, now: UnixTime, depth: Depth) -> Report {
        let mut report = Report::default();

        if depth == Depth::Checks {
            // One at a time, so that they need only one thread.
            for (check, source) in &self.checks {
                let run = run_check(check.clone(), source, state.clone(), now);
                report.merge(source.finish(timeout(CHECK_TIMEOUT, run).await, now));
            }
            return report;
        }

        // A user is waiting, so one that hangs must not delay the others.
        let mut runs = Vec::new();
        for (check, source) in &self.checks {
            let run = timeout(PROBE_TIMEOUT, run_check(check.clone(), source, state.clone(), now));
            runs.push(run.map(move |outcome| source.finish(outcome, now)).boxed());
        }
        for (probe, source) in &self.probes {
            runs.push(run_probe(probe.as_ref(), source, state, now).boxed());
        }

        for finished in join_all(runs).await {
            report.merge(finished);
        }
        report
    }
}

/// Returns `None` if the check panics.
async fn run_check<S: Send + 'static>(
    check: Arc<dyn Check<S>>,
    source: &Source,
    state: S,
    now: UnixTime,
) -> Option<Report> {
    let running = source.running.clone().lock_owned().await;
    let thread = tokio::task::spawn_blocking(move || {
        let _running = running;
        let mut report = Report::default();
        check.check(&state, now, &mut report);
        report
    });
    thread.await.ok()
}

async fn run_probe<S: 'static>(
    probe: &dyn Probe<S>,
    source: &Source,
    state: &S,
    now: UnixTime,
) -> Report {
    let run = AssertUnwindSafe(async { probe.probe(state).await }).catch_unwind();
    let outcome = timeout(PROBE_TIMEOUT, run).await;
    source.finish(outcome.map(Result::ok), now)
}

/// The state of a check or a probe between its runs.
struct Source {
    kinds: &'static [Kind],
    /// Held by the thread of a check, so that one that hangs does not take a thread in every run.
    running: Arc<tokio::sync::Mutex<()>>,
    /// Time of the first observation, by code, subject, part and occurrence.
    first_seen: Mutex<HashMap<[String; 4], UnixTime>>,
}

impl Source {
    fn new(kinds: &'static [Kind]) -> Arc<Self> {
        Arc::new(Self { kinds, running: Arc::default(), first_seen: Mutex::default() })
    }

    /// Converts the outcome of a run to a report with start times.
    fn finish(&self, outcome: Result<Option<Report>, Elapsed>, now: UnixTime) -> Report {
        let (mut report, failure) = match outcome {
            Ok(Some(report)) if self.declares_all(&report) => (report, None),
            Ok(Some(report)) => (report, Some("it reported a code that it does not declare")),
            Ok(None) => (Report::default(), Some("it panicked")),
            Err(_) => (Report::default(), Some("it timed out")),
        };
        if let Some(cause) = failure {
            let object = Object::named("check", self.kinds.first().map_or("", |kind| kind.code));
            report.add(&CHECK_FAILED, object, cause, "check the swarmd log");
        }

        let mut first_seen = self.first_seen.lock();
        // A failed run is no evidence that a problem has ended. If the next run finds the problem
        // again, it must keep its start time.
        let mut current = if failure.is_some() { first_seen.clone() } else { HashMap::new() };
        for problem in report.problems.iter_mut().filter(|problem| problem.started_at.is_none()) {
            let key = [
                problem.code.clone(),
                problem.subject(),
                problem.part.clone(),
                problem.occurrence.clone(),
            ];
            let started_at = first_seen.get(&key).copied().unwrap_or(now);
            problem.started_at = Some(started_at.into());
            current.insert(key, started_at);
        }

        *first_seen = current;
        report
    }

    fn declares_all(&self, report: &Report) -> bool {
        report
            .problems
            .iter()
            .all(|problem| self.kinds.iter().any(|kind| kind.code == problem.code))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: Kind = Kind::new("full", Severity::Error, "");

    /// Its state is whether the disk is full. It panics without one, and hangs as a probe.
    struct Disk;

    impl Check<Option<bool>> for Disk {
        fn kinds(&self) -> &'static [Kind] {
            &[FULL]
        }

        fn check(&self, is_full: &Option<bool>, _: UnixTime, report: &mut Report) {
            if is_full.unwrap() {
                report.add(&FULL, Object::only("disk"), "", "");
            }
        }
    }

    impl Probe<()> for Disk {
        fn kinds(&self) -> &'static [Kind] {
            &[FULL]
        }

        fn probe<'a>(&'a self, (): &'a ()) -> BoxFuture<'a, Report> {
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn start_time_survives_a_panic_but_not_a_recovery() {
        let mut checks = Checks::<Option<bool>>::default();
        checks.add(Disk);
        let run = async |state, now| checks.run(&state, now, Depth::Checks).await.problems;

        run(Some(true), UnixTime::from_nanos(1)).await;
        assert_eq!(run(None, UnixTime::from_nanos(2)).await[0].severity(), Severity::Unknown);
        assert_eq!(
            run(Some(true), UnixTime::from_nanos(3)).await[0].started_at,
            Some(UnixTime::from_nanos(1).into())
        );

        assert!(run(Some(false), UnixTime::from_nanos(4)).await.is_empty());
        assert_eq!(
            run(Some(true), UnixTime::from_nanos(5)).await[0].started_at,
            Some(UnixTime::from_nanos(5).into())
        );
    }

    #[tokio::test(start_paused = true)]
    async fn probe_runs_on_demand_and_is_unknown_if_it_hangs() {
        let mut checks = Checks::<()>::default();
        checks.add_probe(Disk);
        assert!(checks.run(&(), UnixTime::EPOCH, Depth::Checks).await.problems.is_empty());

        let start = tokio::time::Instant::now();
        let problems = checks.run(&(), UnixTime::EPOCH, Depth::ChecksAndProbes).await.problems;
        assert!(start.elapsed() < DIAGNOSIS_TIMEOUT);
        assert_eq!(problems[0].code, CHECK_FAILED.code);
        assert!(problems[0].is_unhealthy());
    }
}
