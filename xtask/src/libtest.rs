//! Test binaries that are run without Cargo, such as in a VM.
//!
//! The standard test harness succeeds if a filter matches nothing or only ignored tests. This
//! module treats the former as an error, and always runs ignored tests.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::compiler::Compiler;
use crate::process;
use crate::workspace::cargo;

/// Flags that run the tests whose full names follow, one at a time.
pub const RUN_FLAGS: [&str; 4] =
    ["--include-ignored", "--exact", "--nocapture", "--test-threads=1"];

/// A test target in the development profile.
pub struct TestBinary {
    pub path: PathBuf,
}

impl TestBinary {
    /// Builds an integration test with the features of `cargo xtask test`, to reuse that build.
    pub fn build_integration_test(compiler: Compiler, name: &str) -> Result<Self> {
        Self::build(compiler, &["--workspace", "--test", name])
    }

    /// Builds the single test target that the Cargo flags in `selection` select.
    pub fn build(compiler: Compiler, selection: &[&str]) -> Result<Self> {
        let mut command = compiler.configure(cargo());
        command.arg("test").args(selection);
        Self::build_with(command)
    }

    /// Like [`Self::build`], with a prepared command `cargo test`.
    pub fn build_with(mut command: Command) -> Result<Self> {
        command.args(["--locked", "--no-run", "--message-format=json-render-diagnostics"]);
        let output = process::capture(command.stderr(Stdio::inherit()))?;

        let path =
            output.lines().find_map(test_executable).context("cargo built no test binary")?;
        Ok(Self { path })
    }

    /// Returns the tests whose names start with any of the prefixes. Each prefix must match a test.
    pub fn select(&self, prefixes: &[&str]) -> Result<Vec<String>> {
        let list = process::capture(Command::new(&self.path).args(["--list", "--format=terse"]))?;
        select(&list, prefixes)
    }

    /// Returns a command that runs the tests from [`Self::select`] on this machine.
    pub fn command(&self, tests: &[String]) -> Command {
        let mut command = Command::new(&self.path);
        command.args(RUN_FLAGS).args(tests);
        command
    }
}

/// Returns the path in a line of Cargo's output, if the line announces a test binary.
fn test_executable(line: &str) -> Option<PathBuf> {
    let artifact: Value = serde_json::from_str(line).ok()?;
    let is_test = artifact["profile"]["test"].as_bool()?;
    let path = artifact["executable"].as_str()?;
    is_test.then(|| PathBuf::from(path))
}

fn select(list: &str, prefixes: &[&str]) -> Result<Vec<String>> {
    let mut selected = Vec::new();
    for name in list.lines().filter_map(|line| line.strip_suffix(": test")) {
        if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            selected.push(name.to_owned());
        }
    }

    for prefix in prefixes {
        let has_match = selected.iter().any(|name| name.starts_with(prefix));
        ensure!(has_match, "no test name starts with {prefix}");
    }
    Ok(selected)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = "logs::follows: test\nstack_logs::merges: test\n";

    #[test]
    fn selects_by_prefix() {
        assert_eq!(select(LIST, &["logs::"]).unwrap(), ["logs::follows"]);
    }

    #[test]
    fn prefix_without_tests_is_an_error() {
        assert!(select(LIST, &["logs::", "renamed::"]).is_err());
    }
}
