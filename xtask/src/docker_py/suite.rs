//! The test suite and its Python dependencies, downloaded once from PyPI.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::process;
use crate::setup::python;

/// Last release of the library that includes its integration tests.
const TESTS_RELEASE: &str = "docker==7.0.0";
/// Test dependencies. The client library is newer than the tests, because the matching release is
/// incompatible with the current `requests`.
const PACKAGES: &str = include_str!("../setup/locks/docker-py.txt");
/// API version that the tests target.
const API_VERSION: &str = "1.45";
/// Timeout per test. The slowest test takes a few seconds.
const TIMEOUT_SECONDS: &str = "60";

/// Directory with the tests and their virtual environment.
pub struct Suite {
    dir: PathBuf,
}

impl Suite {
    /// Downloads the suite into `dir` unless it is already there, with the same pins.
    pub fn prepare(dir: &Path) -> Result<Self> {
        let suite = Self { dir: dir.to_owned() };
        let ready_marker = dir.join("ready");
        if fs::read_to_string(&ready_marker).is_ok_and(|installed| installed == PACKAGES) {
            return Ok(suite);
        }

        if dir.exists() {
            fs::remove_dir_all(dir).context("failed to remove the previous download")?;
        }
        fs::create_dir_all(dir).with_context(|| format!("failed to create {}", dir.display()))?;
        python::create_venv(&suite.venv_dir(), &Vec::from_iter(PACKAGES.lines()))?;

        let fetch = [
            "download",
            "--quiet",
            "--no-deps",
            "--no-binary",
            ":all:",
            "--dest",
            ".",
            TESTS_RELEASE,
        ];
        process::run(python::pip(&suite.venv_dir()).args(fetch).current_dir(dir))?;

        let mut unpack = Command::new("tar");
        unpack.args(["-xzf", "docker-7.0.0.tar.gz", "--strip-components=1"]);
        unpack.args(["docker-7.0.0/tests", "docker-7.0.0/pytest.ini"]);
        process::run(unpack.current_dir(dir))?;

        // The marker is written last, so that an interrupted download starts over.
        fs::write(&ready_marker, PACKAGES)
            .with_context(|| format!("failed to write {}", ready_marker.display()))?;
        Ok(suite)
    }

    fn venv_dir(&self) -> PathBuf {
        self.dir.join("environment")
    }

    /// Runs the tests against the daemon on `socket`. Returns the tests that did not pass, with the
    /// reasons.
    pub fn run(&self, area: &str, tests: &[String], socket: &Path) -> Result<Vec<String>> {
        let home = self.dir.join("home");
        // Leftovers from an interrupted run would affect the tests.
        if home.exists() {
            fs::remove_dir_all(&home).context("failed to remove the test home directory")?;
        }

        // Without this config file, the library writes its data to the current directory.
        fs::create_dir_all(home.join(".docker"))
            .context("failed to create the test home directory")?;
        fs::write(home.join(".docker/config.json"), "{}")
            .context("failed to write the Docker config file")?;

        let mut pytest = Command::new(self.venv_dir().join("bin/pytest"));
        pytest.args(["-q", "-rA", "--tb=short", "--timeout", TIMEOUT_SECONDS]);
        pytest.args(tests.iter().map(|test| format!("tests/integration/{test}")));
        pytest.env("DOCKER_HOST", format!("unix://{}", socket.display()));
        pytest.env("DOCKER_TEST_API_VERSION", API_VERSION).env("HOME", home);
        // pytest truncates failure reasons to the terminal width.
        pytest.env("COLUMNS", "400");

        // Ignore the exit status, which is nonzero if any test fails.
        let output = pytest.current_dir(&self.dir).output().context("failed to run pytest")?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let log = self.dir.join(format!("{area}.log"));
        fs::write(&log, &*stdout).with_context(|| format!("failed to write {}", log.display()))?;
        Ok(parse_failures(tests, &stdout))
    }
}

/// Returns the tests that pytest's summary does not report as passed. A teardown error is also a
/// failure.
fn parse_failures(tests: &[String], stdout: &str) -> Vec<String> {
    let mut passed = BTreeSet::new();
    let mut failed = BTreeMap::new();
    for line in stdout.lines() {
        let Some((outcome, rest)) = line.split_once(" tests/integration/") else { continue };
        let (test, reason) = rest.split_once(" - ").unwrap_or((rest, ""));
        match outcome {
            // XPASS: the test passed although it is marked as an expected failure.
            "PASSED" | "XPASS" => {
                passed.insert(test);
            }
            "FAILED" | "ERROR" => {
                failed.insert(test, reason);
            }
            _ => {}
        }
    }

    let mut failures = Vec::new();
    for test in tests {
        if let Some(reason) = failed.get(test.as_str()) {
            failures.push(format!("{test}: {reason}"));
        } else if !passed.contains(test.as_str()) {
            failures.push(format!("{test}: not run"));
        }
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_failed_and_missing_tests() {
        let stdout = "\
==== short test summary info ====
PASSED tests/integration/a.py::A::test_a
PASSED tests/integration/a.py::A::test_b
XPASS tests/integration/a.py::A::test_e - Flaky test
ERROR tests/integration/a.py::A::test_b - docker.errors.APIError: 500
FAILED tests/integration/a.py::A::test_c - assert 1 == 2
SKIPPED [1] tests/integration/a.py:3: no";
        let tests = ["a", "b", "c", "d", "e"].map(|name| format!("a.py::A::test_{name}"));
        assert_eq!(
            parse_failures(&tests, stdout),
            [
                "a.py::A::test_b: docker.errors.APIError: 500",
                "a.py::A::test_c: assert 1 == 2",
                "a.py::A::test_d: not run",
            ]
        );
    }
}
