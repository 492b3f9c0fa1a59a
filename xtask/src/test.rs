//! `cargo xtask test`: installs missing test dependencies and runs all tests.

mod kernel;

use std::num::NonZero;
use std::path::Path;
use std::thread;

use anyhow::{Context, Result};

use crate::process;
use crate::workspace::cargo;
use crate::{setup, workspace};

/// Environment variable that specifies the binary directory for end-to-end tests.
const BIN_DIR_VAR: &str = "SWARM_BIN_DIR";
/// Number of concurrent cluster tests, as in `.config/nextest.toml`. These tests are not CPU-bound.
const MAX_CONCURRENT_CLUSTERS: usize = 3;
const E2E_PACKAGE: &str = "swarm-tests";

/// Runs all tests, or only tests with a name that contains one of the filters.
pub fn run(filters: &[String]) -> Result<()> {
    setup::run()?;
    setup::clients::fetch()?;
    let bin_dir = workspace::build_debug()?;
    // nextest reports progress and kills hung tests. Installing it takes eleven minutes of CPU time, longer than the
    // tests, so fall back to `cargo test` if it is missing.
    if process::is_installed("cargo-nextest") || has_nextest() {
        return run_nextest(&bin_dir, filters);
    }
    println!("test: cargo-nextest is not installed; using cargo test");
    run_cargo_test(&bin_dir, filters)
}

fn has_nextest() -> bool {
    process::succeeds(cargo().args(["nextest", "--version"]))
}

fn run_nextest(bin_dir: &Path, filters: &[String]) -> Result<()> {
    let mut command = cargo();
    let threads =
        thread::available_parallelism().map_or(1, NonZero::get).max(MAX_CONCURRENT_CLUSTERS);
    command.env(BIN_DIR_VAR, bin_dir).args(["nextest", "run", "--locked", "--workspace"]);
    command.arg(format!("--test-threads={threads}"));
    let mut filterset = "all()".to_owned();
    for feature in kernel::unsupported() {
        println!("test: skipping the tests that require this kernel feature: {}", feature.name);
        filterset += &format!(" - ({})", feature.filter);
    }
    command.args(["--filterset", &filterset]);
    process::run(command.args(filters)).context("some tests failed")
}

fn run_cargo_test(bin_dir: &Path, filters: &[String]) -> Result<()> {
    let scopes: [&[&str]; 2] =
        [&["--workspace", "--exclude", E2E_PACKAGE], &["--package", E2E_PACKAGE]];
    let mut failed = Vec::new();
    for (index, scope) in scopes.iter().enumerate() {
        let mut command = cargo();
        command.env(BIN_DIR_VAR, bin_dir).args([
            "test",
            "--locked",
            "--no-fail-fast",
            "--all-targets",
        ]);
        command.args(*scope).arg("--").args(filters);
        if index == 1 {
            command.arg(format!("--test-threads={MAX_CONCURRENT_CLUSTERS}"));
        }
        if let Err(error) = process::run(&mut command) {
            failed.push(format!("{error:#}"));
        }
    }
    anyhow::ensure!(failed.is_empty(), "some tests failed: {}", failed.join("; "));
    Ok(())
}
