//! Runs checks and prints one `PASS` or `FAIL` line for each.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

/// Deadline of a command or a condition. The longest is `cluster upgrade`, which can take ten
/// minutes under emulation.
pub const TIMEOUT: Duration = Duration::from_secs(30 * 60);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Results of the checks so far.
pub struct Report {
    start: Instant,
    passed: Cell<usize>,
    failed: Cell<usize>,
    /// If set, a failed check prints this login command and waits for input.
    login_hint: Option<String>,
}

impl Report {
    /// Starts the clock.
    pub fn new(login_hint: Option<String>) -> Self {
        Self { start: Instant::now(), passed: Cell::new(0), failed: Cell::new(0), login_hint }
    }

    /// Runs a check that later checks do not depend on.
    pub fn check(&self, name: &str, check: impl FnMut() -> Result<()>) {
        let _ = self.require(name, check);
    }

    /// Runs a check and returns its result.
    pub fn require<T>(&self, name: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
        loop {
            let result = check();
            let elapsed = self.start.elapsed().as_secs();
            let Err(error) = &result else {
                println!("PASS [{elapsed:4} s] {name}");
                self.passed.set(self.passed.get() + 1);
                return result;
            };

            println!("FAIL [{elapsed:4} s] {name}: {error:#}");
            self.failed.set(self.failed.get() + 1);
            if !self.pause_and_ask_for_retry() {
                return result.with_context(|| format!("required check failed: {name}"));
            }
        }
    }

    /// Prints the totals. Fails if a check has failed, even if its retry passed.
    pub fn finish(&self) -> Result<()> {
        let passed = self.passed.get();
        let failed = self.failed.get();
        let elapsed = self.start.elapsed().as_secs();
        println!("vm: {passed} checks passed, {failed} failed in {elapsed} s");
        ensure!(failed == 0, "{failed} checks failed");
        Ok(())
    }

    fn pause_and_ask_for_retry(&self) -> bool {
        let Some(hint) = &self.login_hint else { return false };
        println!("Paused. To log in, run: {hint}\nPress Enter to continue, or type r to retry.");
        std::io::stdin().lines().next().is_some_and(|line| line.is_ok_and(|line| line == "r"))
    }
}

/// Retries `attempt` until it succeeds. After [`TIMEOUT`], returns its last error.
pub fn eventually<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let result = attempt();
        if result.is_ok() || Instant::now() >= deadline {
            return result.with_context(|| format!("timed out after {} s", TIMEOUT.as_secs()));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn failed_check_fails_the_suite() {
        let report = Report::new(None);
        assert_eq!(report.require("first", || Ok(1)).unwrap(), 1);
        assert!(report.finish().is_ok());
        report.check("second", || bail!("broken"));
        assert!(report.finish().is_err());
    }
}
