//! `cargo xtask verify`: all checks that change no file. CI runs the same.

use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::process;
use crate::workspace::cargo;
use crate::{fuzz, setup, test, tidy, vm};

/// Runs the fastest checks first, so that simple mistakes are reported soon.
pub fn run() -> Result<()> {
    for scope in [&["--all"][..], &["--manifest-path", fuzz::MANIFEST]] {
        process::run(cargo().args(["fmt", "--check"]).args(scope))
            .context("cargo xtask fix mends this")?;
    }
    tidy::run()?;
    setup::run()?;
    let strict = ["--locked", "--workspace", "--all-targets", "--", "--deny", "warnings"];
    process::run(cargo().arg("clippy").args(strict))?;
    check_dependencies()?;
    test::run(&[])?;
    vm::smoke_test()
}

/// Checks the dependencies: their licences, sources and known faults.
fn check_dependencies() -> Result<()> {
    setup::install_cargo_deny()?;
    process::run(cargo().args(["deny", "check", "licenses", "bans", "sources"]))?;
    // The database of advisories is a repository, and no package of any registry.
    if !process::succeeds(cargo().args(["deny", "fetch", "db"])) && !has_advisories() {
        println!(
            "skipped: advisories about dependencies, because their database is neither here nor \
             can be fetched (cargo deny fetch db)"
        );
        return Ok(());
    }
    process::run(cargo().args(["deny", "--offline", "check", "advisories"]))
}

/// Whether an earlier fetch has left the database where cargo-deny looks for it.
fn has_advisories() -> bool {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cargo")));
    let databases = home.and_then(|home| home.join("advisory-dbs").read_dir().ok());
    // A fetch that failed may leave something behind that is no database.
    databases.is_some_and(|databases| {
        databases.flatten().any(|database| database.path().join("crates").is_dir())
    })
}
