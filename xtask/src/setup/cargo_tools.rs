//! Cargo subcommands that the checks need. Missing ones are installed in the target directory.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use super::conda;
use crate::process;
use crate::workspace::{self, cargo};

/// A Cargo subcommand.
#[derive(Debug, Clone, Copy)]
pub struct CargoTool {
    subcommand: &'static str,
    /// A crate version that builds with the project's toolchain.
    version: &'static str,
}

/// Checks dependency licenses, sources and advisories.
pub const DENY: CargoTool = CargoTool { subcommand: "deny", version: "0.22.2" };
/// Runs each test in a separate process, with a timeout.
pub const NEXTEST: CargoTool = CargoTool { subcommand: "nextest", version: "0.9.143" };

impl CargoTool {
    /// Returns a command that runs the subcommand, preferring the copy in the target directory.
    pub fn command(self) -> Command {
        let mut command = cargo();
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let dirs = [self.root().join("bin")].into_iter().chain(std::env::split_paths(&inherited));
        command.env("PATH", std::env::join_paths(dirs).unwrap_or_else(|_| inherited.clone()));
        command.arg(self.subcommand);
        command
    }

    /// Installs the tool if it is missing. Compiling it takes minutes, so conda-forge's build is preferred.
    pub fn install(self) -> Result<()> {
        if self.is_installed() {
            return Ok(());
        }
        match conda::install(&self.package(), &self.root()) {
            Ok(()) if self.is_installed() => return Ok(()),
            Ok(()) => println!("setup: conda-forge's {} does not run here", self.package()),
            Err(error) => println!("setup: {error:#}"),
        }
        // A debug build compiles three times faster and is fast enough.
        let mut install = cargo();
        install.args(["install", "--quiet", "--locked", "--debug", "--root"]).arg(self.root());
        process::run(install.arg(format!("{}@{}", self.package(), self.version)))
            .with_context(|| format!("failed to install {}", self.package()))
    }

    fn is_installed(self) -> bool {
        process::succeeds(self.command().arg("--version"))
    }

    fn package(self) -> String {
        format!("cargo-{}", self.subcommand)
    }

    fn root(self) -> PathBuf {
        workspace::root().join("target/tools").join(self.package())
    }
}
