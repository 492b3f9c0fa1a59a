//! Debian packages of any architecture. They are extracted instead of installed, and their
//! lists are kept in the target directory, so the configuration of dpkg and apt does not change.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::apt;
use crate::{process, workspace};

/// The packages that this machine's repositories offer for an architecture.
#[derive(Debug)]
pub struct ForeignPackages {
    architecture: &'static str,
    state_dir: PathBuf,
}

impl ForeignPackages {
    /// Downloads the package lists for a Debian architecture, such as `arm64`.
    pub fn fetch_lists(name: &'static str) -> Result<Self> {
        let state_dir = workspace::metadata()?.target_dir.join(format!("tools/apt-{name}"));
        fs::create_dir_all(state_dir.join("lists/partial"))
            .with_context(|| format!("failed to create {}", state_dir.display()))?;
        let packages = Self { architecture: name, state_dir };
        process::capture(packages.command("apt-get").arg("update"))
            .with_context(|| format!("failed to fetch the package lists for {name}"))?;
        Ok(packages)
    }

    /// Returns the output of `apt-cache depends` for a package.
    pub fn dependencies(&self, package: &str) -> Result<String> {
        process::capture(self.command("apt-cache").args(["depends", "--important", package]))
    }

    /// Extracts packages into the new directory `dir`, which exists only after all have been
    /// extracted.
    pub fn extract(&self, packages: &[&str], dir: &Path) -> Result<()> {
        let partial = self.state_dir.join("partial");
        if partial.exists() {
            fs::remove_dir_all(&partial).context("failed to remove an interrupted download")?;
        }
        fs::create_dir_all(&partial)?;

        println!("setup: downloading {} for {}", packages.join(", "), self.architecture);
        let mut download = self.command("apt-get");
        process::capture(download.arg("download").args(packages).current_dir(&partial))?;
        apt::extract(&partial)?;
        fs::rename(&partial, dir).with_context(|| format!("failed to create {}", dir.display()))
    }

    /// Downloads packages and all packages that they depend on into the existing directory `dir`.
    pub fn download_with_dependencies(&self, packages: &[&str], dir: &Path) -> Result<()> {
        let names = apt::simulate_install(self.command("apt-get"), packages)?;
        let mut download = self.command("apt-get");
        process::capture(download.arg("download").args(names).current_dir(dir)).map(drop)
    }

    fn command(&self, program: &str) -> Command {
        let name = self.architecture;
        let mut command = Command::new(program);
        for option in [
            format!("APT::Architecture={name}"),
            format!("APT::Architectures={name}"),
            format!("Dir::State::Lists={}", self.state_dir.join("lists").display()),
            format!("Dir::Cache={}", self.state_dir.display()),
            "Dir::State::Status=/dev/null".to_owned(),
            "APT::Sandbox::User=root".to_owned(),
        ] {
            command.arg("-o").arg(option);
        }
        command
    }
}
