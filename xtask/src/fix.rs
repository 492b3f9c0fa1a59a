//! `cargo xtask fix`: formats all files, applies lint fixes, and lists the remaining problems.

use anyhow::Result;

use crate::process;
use crate::workspace::cargo;
use crate::{setup, tidy};

/// Applies all automatic fixes. Does not run tests.
pub fn run() -> Result<()> {
    setup::run(setup::Purpose::Build)?;
    let clippy_args = ["--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"];
    process::run(cargo().arg("clippy").args(clippy_args))?;
    process::run(cargo().args(["fmt", "--all"]))?;
    tidy::run()
}
