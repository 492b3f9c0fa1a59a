//! `cargo xtask soak`: runs the soak test in `tests/soak` against the release binaries, or those in
//! `$SWARM_BIN_DIR`.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::compiler::Compiler;
use crate::{process, setup, workspace};

const BIN_DIR_ENV: &str = "SWARM_BIN_DIR";

/// Runs the test, which parses `args`.
pub fn run(args: &[String]) -> Result<()> {
    if let Some(bin_dir) = std::env::var_os(BIN_DIR_ENV) {
        return run_on(Path::new(&bin_dir), args);
    }

    setup::run(setup::Purpose::Build)?;
    workspace::build_release()?;
    run_on(&workspace::metadata()?.target_dir.join("release"), args)
}

/// Runs the test against the binaries in `bin_dir`. The driver is a debug build, because it uses
/// little CPU time.
pub fn run_on(bin_dir: &Path, args: &[String]) -> Result<()> {
    setup::run(setup::Purpose::Test)?;
    setup::tools::install(&["iptables"])?;
    let driver = Compiler::Rustc.build("--bin=soak")?.join("soak");

    let mut command = Command::new(driver);
    if std::env::var_os(BIN_DIR_ENV).is_some() {
        // Debug binaries use glibc's allocator, whose arenas grow without a leak (ADR 106). With a
        // single one, they behave like a release.
        command.env("MALLOC_ARENA_MAX", "1");
    }
    process::run(command.args(args).env(BIN_DIR_ENV, bin_dir).current_dir(workspace::root()))
}
