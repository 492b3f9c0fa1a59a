//! `cargo xtask fix`: corrects the format and the lints of all files, and lists what is left.

use anyhow::Result;

use crate::process;
use crate::workspace::cargo;
use crate::{fuzz, setup, tidy};

/// Corrects what can be corrected without a person. It runs no tests.
pub fn run() -> Result<()> {
    setup::run()?;
    let clippy_args = ["--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"];
    process::run(cargo().arg("clippy").args(clippy_args))?;
    process::run(cargo().args(["fmt", "--all"]))?;
    process::run(cargo().args(["fmt", "--manifest-path"]).arg(fuzz::MANIFEST))?;
    tidy::run()
}
