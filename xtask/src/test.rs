//! `cargo xtask test`: installs missing test dependencies and runs all tests.
//!
//! A test fails if a tool that it needs is missing. Tests that need an optional kernel feature are excluded on a kernel
//! without it, and are counted as skipped in the summary.

mod kernel;

use std::path::{Path, PathBuf};
use std::thread;

use anyhow::{Context, Result, anyhow, bail};

use crate::compiler::Compiler;
use crate::process;
use crate::setup::{self, Purpose, cargo_tools};

/// Environment variable that specifies the binary directory for end-to-end tests.
const BIN_DIR_VAR: &str = "SWARM_BIN_DIR";

/// Runs all tests, or only tests with a name that contains one of the filters.
pub fn run(filters: &[String]) -> Result<()> {
    let bin_dir = build(Compiler::Rustc, setup::for_tests)?;
    run_built(Compiler::Rustc, &bin_dir, filters)
}

/// Builds all targets and returns the directory of the binaries. `install`, which mostly waits for downloads, runs
/// concurrently.
pub fn build(compiler: Compiler, install: fn() -> Result<()>) -> Result<PathBuf> {
    if !setup::is_root()? {
        bail!("the tests must be run as root to create namespaces, mounts and cgroups");
    }
    setup::run(Purpose::Build)?;
    let installation = thread::spawn(install);
    let built = compiler.build("--all-targets");
    // Wait even if the build failed: an interrupted dpkg leaves packages half configured.
    let installed = installation.join().map_err(|_| anyhow!("setup panicked"));
    let bin_dir = built?;
    installed??;
    Ok(bin_dir)
}

/// Runs the tests that [`build`] compiled with the same compiler.
pub fn run_built(compiler: Compiler, bin_dir: &Path, filters: &[String]) -> Result<()> {
    let mut command = compiler.configure(cargo_tools::NEXTEST.command());
    command.env(BIN_DIR_VAR, bin_dir).args(["run", "--locked", "--workspace"]);
    let unsupported = kernel::unsupported();
    if !unsupported.is_empty() {
        let excluded: Vec<&str> = unsupported.iter().map(|feature| feature.filter).collect();
        command.arg("--filterset").arg(format!("not ({})", excluded.join(" | ")));
    }
    let result = process::run(command.args(filters)).context("some tests failed");
    for feature in unsupported {
        println!("skipped: {}, because the kernel lacks {}", feature.filter, feature.name);
    }
    result
}
