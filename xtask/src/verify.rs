//! `cargo xtask verify`: runs all checks without modifying files, as CI does.

use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::compiler::Compiler;
use crate::process;
use crate::setup::cargo_tools::DENY;
use crate::test::{self, Scope, TestRun};
use crate::workspace::{self, cargo};
use crate::{book, tidy, vm};

/// Runs the checks, fastest first, so that simple mistakes are reported early.
pub fn run() -> Result<()> {
    process::run(cargo().args(["fmt", "--check", "--all"]))
        .context("run cargo xtask fix to format the code")?;

    // The build includes the benchmarks, so that Clippy checks them too.
    let tests = TestRun::new(Compiler::Clippy, Scope::All)?;
    test::concurrently(
        || Compiler::Clippy.build("--all-targets").map(drop),
        || check_text().and_then(|()| install(&tests)),
    )?;

    check_dependencies()?;
    tests.execute()?;

    // Each of these takes minutes, but uses only one CPU.
    test::concurrently(|| vm::smoke_test(Compiler::Clippy), check_api_docs)
}

/// Checks the dependencies against the current advisories. Unlike [`run`], it fails if they cannot
/// be fetched.
pub fn audit() -> Result<()> {
    DENY.install()?;
    process::run(DENY.command().args(["check", "advisories"]))
}

/// Runs the checks that need no build. They use only one CPU.
fn check_text() -> Result<()> {
    tidy::run()?;
    book::run()
}

fn install(tests: &TestRun<'_>) -> Result<()> {
    tests.install()?;
    DENY.install()?;
    vm::install()
}

/// Tests the examples in doc comments, and fails if rustdoc has a warning for any library.
fn check_api_docs() -> Result<()> {
    let output_dir = workspace::metadata()?.target_dir.join("checked-docs");

    let mut command = Compiler::Clippy.configure(cargo());
    command.env("RUSTDOC", workspace::root().join("xtask/wrappers/check-docs"));
    command.env("DOC_OUTPUT_DIR", output_dir);
    command.args(["test", "--locked", "--workspace", "--doc", "--no-fail-fast", "--quiet"]);
    process::run(&mut command).context("the API documentation has errors")
}

/// Checks dependency licenses, sources and security advisories.
fn check_dependencies() -> Result<()> {
    process::run(DENY.command().args(["check", "licenses", "bans", "sources"]))?;
    // The advisory database is a Git repository, so it is not available through a registry mirror.
    if !process::succeeds(DENY.command().args(["fetch", "db"])) && !has_advisories() {
        println!(
            "skipped: dependency advisories, because the database is not cached and could not \
             be fetched (cargo deny fetch db)"
        );
        return Ok(());
    }
    process::run(DENY.command().args(["--offline", "check", "advisories"]))
}

/// Returns whether `cargo-deny` has a cached advisory database.
fn has_advisories() -> bool {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cargo")));
    let databases = home.and_then(|home| home.join("advisory-dbs").read_dir().ok());
    // A failed fetch may leave an incomplete directory.
    databases.is_some_and(|databases| {
        databases.flatten().any(|database| database.path().join("crates").is_dir())
    })
}
