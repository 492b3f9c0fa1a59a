//! Container health checks. Each running container with a health check has a task that runs it, and
//! [`HealthTracker`] derives the health state from the results.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use swarm_image::excerpt;
use swarm_shim::exit::now_nanos;
use tokio::time::Instant;

use super::events::{ContainerAction, emit};
use super::{ContainerEntry, Engine, Inner};
use crate::spec::{ExecResult, ExecSpec, Healthcheck};
use crate::{CheckResult, EngineError, HealthLog, HealthState, Phase};

/// Defaults that match Docker.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_START_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_RETRIES: u32 = 3;
/// Minimum delay between checks, because an image may specify a negligible interval and each check
/// spawns several processes.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// Ratio of the time since the start to the delay between eager checks. They detect readiness at
/// most 25% late.
const EAGER_DELAY_DIVISOR: u32 = 4;
/// Number of check results to retain. This limit and the output limit below match Docker.
const MAX_LOG_ENTRIES: usize = 5;
const MAX_OUTPUT_LEN: usize = 4096;
/// Exit code of a check that timed out or could not be executed.
const NO_EXIT_CODE: i32 = -1;
/// Health log of the last run, in the persistent directory.
const LOG_FILE: &str = "health.json";

impl Engine {
    /// Starts the health checks of a running container. They stop when the container exits or the
    /// engine is closed.
    pub(super) fn start_health_checks(&self, entry: &Arc<ContainerEntry>) {
        let Some(check) = entry.record().healthcheck.clone() else { return };
        entry.health.send_replace(HealthState::Starting);
        *entry.health_log.lock() = Arc::default();

        let entry = entry.clone();
        let engine = Arc::downgrade(&self.inner);
        let closed = self.inner.shutdown.clone();
        tokio::spawn(async move {
            let mut phase = entry.phase.subscribe();
            tokio::select! {
                            () = closed.cancelled() => {}
                            _ = phase.wait_for(|phase| matches!(phase, Phase::Exited(_))) => {
                                entry.health.send_replace(HealthState::None);
                            }
            () = run_checks(&engine, &entry, &check) => {}
                        }
        });
    }

    /// Runs the check. Returns `None` if the container is paused at any time during it, because it
    /// then cannot respond.
    async fn check_unless_paused(
        &self,
        entry: &ContainerEntry,
        check: &Healthcheck,
    ) -> Option<CheckOutcome> {
        let pause_count = entry.live().pause_count;
        if entry.live().is_paused {
            return None;
        }
        let outcome = self.run_check(entry, check).await;
        (entry.live().pause_count == pause_count).then_some(outcome)
    }

    /// Runs the check once. As in Docker, a check that cannot be executed has failed.
    async fn run_check(&self, entry: &ContainerEntry, check: &Healthcheck) -> CheckOutcome {
        let started_at = now_nanos();
        let timeout = or_default(check.timeout, DEFAULT_TIMEOUT);
        let cmd = command_line(&check.test);
        let spec = ExecSpec { cmd, timeout: Some(timeout), ..ExecSpec::default() };

        let executed = self.run_command(entry, spec).await;
        let is_not_executable = matches!(executed, Err(EngineError::NotExecutable { .. }));
        let (failure, code, output) = match executed {
            Ok(result) if result.timed_out => {
                (describe_failure(&result), NO_EXIT_CODE, timeout_output(timeout, &result.output))
            }
            Ok(result) => (describe_failure(&result), result.code, truncate_output(&result.output)),
            Err(error) => {
                let reason = match error {
                    EngineError::NotExecutable { message, .. } => message,
                    error => error.to_string(),
                };
                (Some(excerpt(&reason)), NO_EXIT_CODE, reason)
            }
        };

        let result =
            CheckResult { started_at, finished_at: now_nanos(), code, output, is_not_executable };
        CheckOutcome { failure, result }
    }
}

struct CheckOutcome {
    /// A single line for the user, or `None` if the check passed.
    failure: Option<String>,
    result: CheckResult,
}

/// Runs the check repeatedly and publishes the results. The reference to the engine is weak, so
/// that the task does not keep it alive.
async fn run_checks(engine: &Weak<Inner>, entry: &ContainerEntry, check: &Healthcheck) {
    let mut tracker = HealthTracker::new(check);
    if entry.record().spec.eager_health_checks {
        tracker.start_eagerly();
    }

    loop {
        tokio::time::sleep(tracker.next_delay()).await;
        let Some(inner) = engine.upgrade() else { return };
        let engine = Engine { inner };
        let Some(outcome) = engine.check_unless_paused(entry, check).await else { continue };
        let new_state = tracker.record_result(outcome.failure.is_none());

        // Store the reason first, because subscribers read it when the state changes.
        *entry.health_failure.lock() = outcome.failure.unwrap_or_default();
        append_log(entry, tracker.consecutive_failures, outcome.result);

        if let Some(state) = new_state
            && entry.health.send_replace(state) != state
        {
            emit(&engine.inner.events, entry, ContainerAction::Health(state));
        }
    }
}

/// Truncates a check's output to [`MAX_OUTPUT_LEN`] bytes.
fn truncate_output(output: &[u8]) -> String {
    let mut text =
        String::from_utf8_lossy(&output[..output.len().min(MAX_OUTPUT_LEN)]).into_owned();
    if output.len() > MAX_OUTPUT_LEN {
        text += "...";
    }
    text
}

/// Returns the log output of a check that timed out.
fn timeout_output(timeout: Duration, output: &[u8]) -> String {
    let separator = if output.is_empty() { "" } else { ": " };
    format!("Health check exceeded timeout ({timeout:?}){separator}{}", truncate_output(output))
}

/// Saves the health log of an exited container, so that it remains available after a daemon
/// restart.
pub(super) async fn save_log(entry: &ContainerEntry, dir: &Path) {
    if entry.record().healthcheck.is_none() {
        return;
    }
    let json = serde_json::to_vec(&**entry.health_log.lock()).unwrap_or_default();
    if let Err(error) = tokio::fs::write(dir.join(LOG_FILE), json).await {
        tracing::debug!(container = entry.name(), %error, "failed to save health log");
    }
}

/// Loads the log that [`save_log`] saved, if any.
pub(super) async fn load_log(entry: &ContainerEntry, dir: &Path) {
    if entry.record().healthcheck.is_some()
        && let Ok(json) = tokio::fs::read(dir.join(LOG_FILE)).await
    {
        *entry.health_log.lock() = Arc::new(serde_json::from_slice(&json).unwrap_or_default());
    }
}

fn append_log(entry: &ContainerEntry, failing_streak: u32, result: CheckResult) {
    let mut log = entry.health_log.lock();
    let mut checks = log.checks.clone();
    if checks.len() == MAX_LOG_ENTRIES {
        checks.pop_front();
    }
    checks.push_back(result);
    *log = Arc::new(HealthLog { failing_streak, checks });
}

/// Returns the exit status of a failed check, or `None` if it passed. The output is omitted, because
/// it may contain secrets and every role can read a task's error.
fn describe_failure(result: &ExecResult) -> Option<String> {
    match result {
        ExecResult { timed_out: true, .. } => Some("timed out".to_owned()),
        ExecResult { code: 0, .. } => None,
        ExecResult { code, .. } => Some(format!("exit code {code}")),
    }
}

fn or_default(time: Option<Duration>, default: Duration) -> Duration {
    time.filter(|time| !time.is_zero()).unwrap_or(default)
}

/// Converts a health check's `test` to a command line.
fn command_line(test: &[String]) -> Vec<String> {
    match test.split_first() {
        Some((kind, rest)) if kind == "CMD" => rest.to_vec(),
        Some((kind, rest)) if kind == "CMD-SHELL" => {
            vec!["/bin/sh".to_owned(), "-c".to_owned(), rest.join(" ")]
        }
        _ => test.to_vec(),
    }
}

/// Computes the health state from check results. A container is unhealthy after `retries`
/// consecutive failures. Failures during the start period are ignored unless a check has already
/// passed.
struct HealthTracker {
    interval: Duration,
    start_interval: Duration,
    start_period_end: Instant,
    /// Start of the eager checks, if they are enabled.
    eager_since: Option<Instant>,
    retries: u32,
    consecutive_failures: u32,
    has_passed: bool,
}

impl HealthTracker {
    fn new(check: &Healthcheck) -> Self {
        let period = check.start_period.unwrap_or_default();
        Self {
            interval: or_default(check.interval, DEFAULT_INTERVAL),
            start_interval: or_default(check.start_interval, DEFAULT_START_INTERVAL),
            start_period_end: Instant::now() + period,
            eager_since: None,
            retries: check.retries.filter(|n| *n > 0).unwrap_or(DEFAULT_RETRIES),
            consecutive_failures: 0,
            has_passed: false,
        }
    }

    /// Checks frequently during the start period, which then lasts at least until the first regular
    /// check is due.
    fn start_eagerly(&mut self) {
        let now = Instant::now();
        self.eager_since = Some(now);
        let first_check = now.checked_add(self.interval).unwrap_or(now);
        self.start_period_end = self.start_period_end.max(first_check);
    }

    fn in_start_period(&self) -> bool {
        !self.has_passed && Instant::now() < self.start_period_end
    }

    /// Returns the delay until the next check.
    fn next_delay(&self) -> Duration {
        let interval = match self.eager_since {
            _ if !self.in_start_period() => self.interval,
            Some(start) => self.start_interval.min(start.elapsed() / EAGER_DELAY_DIVISOR),
            None => self.start_interval,
        };
        interval.min(self.interval).max(MIN_INTERVAL)
    }

    /// Records a result and returns the resulting state, or `None` if the state is unaffected.
    fn record_result(&mut self, healthy: bool) -> Option<HealthState> {
        if healthy {
            self.consecutive_failures = 0;
            self.has_passed = true;
            return Some(HealthState::Healthy);
        }
        if self.in_start_period() {
            return None;
        }

        self.consecutive_failures += 1;
        (self.consecutive_failures >= self.retries).then_some(HealthState::Unhealthy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn enforces_minimum_interval() {
        let check =
            Healthcheck { interval: Some(Duration::from_nanos(1)), ..Healthcheck::default() };
        assert_eq!(HealthTracker::new(&check).next_delay(), MIN_INTERVAL);
    }

    #[tokio::test(start_paused = true)]
    async fn ignores_failures_during_start_period() {
        let check = Healthcheck {
            start_period: Some(Duration::from_secs(10)),
            retries: Some(2),
            ..Healthcheck::default()
        };
        let mut tracker = HealthTracker::new(&check);
        assert_eq!(tracker.next_delay(), DEFAULT_START_INTERVAL);
        assert_eq!(tracker.record_result(false), None);
        tokio::time::advance(Duration::from_secs(11)).await;
        assert_eq!(tracker.next_delay(), DEFAULT_INTERVAL);
        assert_eq!(tracker.record_result(false), None);
        assert_eq!(tracker.record_result(false), Some(HealthState::Unhealthy));
        assert_eq!(tracker.record_result(true), Some(HealthState::Healthy));
        assert_eq!(tracker.record_result(false), None);
    }

    #[tokio::test(start_paused = true)]
    async fn eager_checks_back_off_and_do_not_count_as_failures() {
        let check = Healthcheck { retries: Some(1), ..Healthcheck::default() };
        let mut tracker = HealthTracker::new(&check);
        tracker.start_eagerly();
        assert_eq!((tracker.next_delay(), tracker.record_result(false)), (MIN_INTERVAL, None));
        tokio::time::advance(Duration::from_secs(4)).await;
        assert_eq!(tracker.next_delay(), Duration::from_secs(1));
        tokio::time::advance(DEFAULT_INTERVAL).await;
        assert_eq!(tracker.next_delay(), DEFAULT_INTERVAL);
        assert_eq!(tracker.record_result(false), Some(HealthState::Unhealthy));
    }

    #[test]
    fn failure_reason_omits_the_output() {
        let describe = |code, timed_out, output: &str| {
            let output = output.as_bytes().to_vec();
            describe_failure(&ExecResult { code, output, timed_out }).unwrap_or_default()
        };
        assert_eq!(describe(0, false, "fine\n"), "");
        assert_eq!(describe(7, false, "wrong password hunter2"), "exit code 7");
        assert_eq!(describe(124, true, "trying"), "timed out");
    }

    #[test]
    fn timeout_is_reported_with_the_output() {
        let output = |millis, output| timeout_output(Duration::from_millis(millis), output);
        assert_eq!(output(1000, &b""[..]), "Health check exceeded timeout (1s)");
        assert_eq!(output(50, &b"slow\n"[..]), "Health check exceeded timeout (50ms): slow\n");
    }

    #[test]
    fn truncates_long_output() {
        assert_eq!(truncate_output(b"fine\n"), "fine\n");
        assert_eq!(truncate_output(&[b'x'; 9000]).len(), MAX_OUTPUT_LEN + 3);
    }

    #[test]
    fn cmd_shell_runs_in_shell() {
        let test = ["CMD-SHELL", "exit 1"].map(str::to_owned);
        assert_eq!(command_line(&test), ["/bin/sh", "-c", "exit 1"]);
        let test = ["CMD", "true", "x"].map(str::to_owned);
        assert_eq!(command_line(&test), ["true", "x"]);
    }
}
