//! The tests, and the Python packages that they run on. Both come from the registry of Python packages, once.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::process;
use crate::setup::python;

/// The last release of the library that contains its integration tests.
const TESTS: &str = "docker==7.0.0";
/// The client library under test, as the one of that release does not work with the present `requests`.
const PACKAGES: [&str; 7] = [
    "docker==7.2.0",
    "paramiko==5.1.0",
    "pytest==9.2.0",
    "pytest-timeout==2.4.0",
    "requests==2.34.2",
    "urllib3==2.8.1",
    "websocket-client==1.9.2",
];
/// The version of the API that the tests are written for.
const API_VERSION: &str = "1.45";
/// How long a test may take. The slowest one takes some seconds.
const TIMEOUT_SECONDS: &str = "60";

/// A folder with the tests and the packages.
pub struct Suite {
    dir: PathBuf,
}

impl Suite {
    /// Fetches everything that is missing in `folder`.
    pub fn prepare(dir: &Path) -> Result<Self> {
        let suite = Self { dir: dir.to_owned() };
        let ready = dir.join("ready");
        if ready.exists() {
            return Ok(suite);
        }
        if dir.exists() {
            fs::remove_dir_all(dir).context("remove what an interrupted run has left")?;
        }
        fs::create_dir_all(dir).with_context(|| format!("make {}", dir.display()))?;
        python::create_venv(&suite.environment(), &PACKAGES)?;
        let fetch =
            ["download", "--quiet", "--no-deps", "--no-binary", ":all:", "--dest", ".", TESTS];
        process::run(python::pip(&suite.environment()).args(fetch).current_dir(dir))?;
        let mut unpack = Command::new("tar");
        unpack.args(["-xzf", "docker-7.0.0.tar.gz", "--strip-components=1"]);
        unpack.args(["docker-7.0.0/tests", "docker-7.0.0/pytest.ini"]);
        process::run(unpack.current_dir(dir))?;
        fs::write(&ready, "").with_context(|| format!("write {}", ready.display()))?;
        Ok(suite)
    }

    fn environment(&self) -> PathBuf {
        self.dir.join("environment")
    }

    /// Runs these tests with the daemon on `socket`. Returns those that did not pass, with the reasons.
    pub fn failures(&self, area: &str, tests: &[String], socket: &Path) -> Result<Vec<String>> {
        let home = self.dir.join("home");
        // What an interrupted run has left there would be found by the next.
        if home.exists() {
            fs::remove_dir_all(&home).context("empty the tests' home")?;
        }
        // Without this file, the library keeps what it makes in the present folder.
        fs::create_dir_all(home.join(".docker")).context("make a home for the tests")?;
        fs::write(home.join(".docker/config.json"), "{}").context("write the tests' settings")?;
        let mut pytest = Command::new(self.environment().join("bin/pytest"));
        pytest.args(["-q", "-rA", "--tb=short", "--timeout", TIMEOUT_SECONDS]);
        pytest.args(tests.iter().map(|test| format!("tests/integration/{test}")));
        pytest.env("DOCKER_HOST", format!("unix://{}", socket.display()));
        pytest.env("DOCKER_TEST_API_VERSION", API_VERSION).env("HOME", home);
        // Reasons are cut at the width of the terminal.
        pytest.env("COLUMNS", "400");
        // It fails if one test does.
        let output = pytest.current_dir(&self.dir).output().context("run pytest")?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let log = self.dir.join(format!("{area}.log"));
        fs::write(&log, &*stdout).with_context(|| format!("write {}", log.display()))?;
        Ok(parse_failures(tests, &stdout))
    }
}

/// The tests that pytest's summary does not say of that they passed. One that passed and could not clean up has failed, too.
fn parse_failures(tests: &[String], stdout: &str) -> Vec<String> {
    let (mut passed, mut failed) = (BTreeSet::new(), BTreeMap::new());
    for line in stdout.lines() {
        let Some((outcome, rest)) = line.split_once(" tests/integration/") else { continue };
        let (test, reason) = rest.split_once(" - ").unwrap_or((rest, ""));
        match outcome {
            // XPASS: it passed, though its authors allow it to fail.
            "PASSED" | "XPASS" => drop(passed.insert(test)),
            "FAILED" | "ERROR" => drop(failed.insert(test, reason)),
            _ => {}
        }
    }
    let describe = |test: &String| match failed.get(test.as_str()) {
        Some(reason) => Some(format!("{test}: {reason}")),
        None if passed.contains(test.as_str()) => None,
        None => Some(format!("{test}: it was not run")),
    };
    tests.iter().filter_map(describe).collect()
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
                "a.py::A::test_d: it was not run",
            ]
        );
    }
}
