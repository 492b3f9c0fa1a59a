//! Cargo subcommands that the checks need. Their pinned versions are installed in the target
//! directory, and other copies on the machine are ignored.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use super::{conda, directory};
use crate::process;
use crate::workspace::{self, cargo};

/// A Cargo subcommand.
#[derive(Debug, Clone, Copy)]
pub struct CargoTool {
    subcommand: &'static str,
    /// A version that conda-forge has, and that builds with the project's toolchain.
    version: &'static str,
}

/// Checks dependency licenses, sources and advisories.
pub const DENY: CargoTool = CargoTool { subcommand: "deny", version: "0.19.0" };
/// Runs each test in a separate process, with a timeout.
pub const NEXTEST: CargoTool = CargoTool { subcommand: "nextest", version: "0.9.132" };

impl CargoTool {
    /// Returns a command that runs the subcommand in the environment of [`cargo`].
    pub fn command(self) -> Command {
        // Cargo would also search its home directory and `PATH` for the program.
        let mut command = Command::new(self.root().join("bin").join(self.package()));
        command.arg(self.subcommand).current_dir(workspace::root());
        for (name, value) in cargo().get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }

    /// Installs the tool if it is missing. Compiling it takes minutes, so conda-forge's build is
    /// preferred.
    pub fn install(self) -> Result<()> {
        if self.is_installed() {
            return Ok(());
        }

        match conda::install(&format!("{}={}", self.package(), self.version), &self.root()) {
            Ok(()) if self.is_installed() => return Ok(()),
            Ok(()) => println!("setup: conda-forge's {} does not run here", self.package()),
            Err(error) => println!("setup: {error:#}"),
        }

        // A debug build compiles three times faster and is fast enough.
        let mut install = cargo();
        install.args(["install", "--quiet", "--locked", "--debug", "--force"]);
        install.arg("--root").arg(self.root());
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
        directory::tools().join(format!("{}-{}", self.package(), self.version))
    }
}
