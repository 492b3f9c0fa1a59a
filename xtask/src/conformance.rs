//! `cargo xtask conformance FILE…`: builds and runs the conformance runner in `tests/conformance`.
//! Each argument is a file of test cases, a stack file, or a directory of stack files.

use std::path::{Path, absolute};

use anyhow::{Result, bail};

use crate::process;
use crate::workspace::cargo;

/// Runs the cases in these files. Fails if any case fails.
pub fn run(files: &[String]) -> Result<()> {
    if files.is_empty() {
        bail!("usage: cargo xtask conformance FILE|DIR…");
    }
    let mut command = cargo();
    command.args(["run", "--quiet", "--locked", "--bin"]);
    command.args(["conformance", "--"]);
    for file in files {
        // The runner starts in the repository root, which may differ from the current directory.
        command.arg(absolute(Path::new(file))?);
    }
    process::run(&mut command)
}
