//! The compiler for workspace crates in test builds.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::process;
use crate::workspace;

/// Compiler of the workspace crates. Dependencies are always compiled by `rustc`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compiler {
    Rustc,
    /// Clippy, with warnings denied. It is a complete compiler, so one build both lints and
    /// produces the binaries. A separate `cargo clippy` would analyze all dependencies and all
    /// workspace crates a second time.
    Clippy,
}

impl Compiler {
    /// Makes a `cargo` command use this compiler.
    pub fn configure(self, mut command: Command) -> Command {
        if self == Self::Clippy {
            // `cargo clippy` sets the same variables.
            command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
            command.env("CLIPPY_ARGS", "-Dwarnings");
        }
        command
    }

    /// Builds the given targets, such as `--bins`, and returns the directory of the binaries. The
    /// whole workspace is selected, because a smaller selection enables different features and
    /// would rebuild the libraries.
    pub fn build(self, targets: &str) -> Result<PathBuf> {
        let mut cargo = self.configure(workspace::cargo_for_first_build());
        process::run(cargo.args(["build", "--locked", "--workspace", targets]))?;
        Ok(workspace::metadata()?.target_dir.join("debug"))
    }
}
