//! `cargo xtask package`: builds the packages for this machine's architecture in `target/package`.
//! `cargo xtask release` uses the same code for each architecture.
//!
//! - [`options`]: the flags of both commands.
//! - [`tree`]: the installation tree shared by all formats.
//! - [`debian`], [`rpm`] and [`archive`]: the formats.
//! - [`glibc`]: the glibc version that the binaries require.
//! - [`checksums`]: `SHA256SUMS` and the script that verifies and installs a package.

mod archive;
pub mod checksums;
mod debian;
pub mod glibc;
pub mod options;
mod rpm;
mod tree;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::architecture::Architecture;
use crate::{process, setup, workspace};
use options::{Format, Options};
use tree::InstallTree;

/// The binaries to package.
#[derive(Debug)]
pub struct Binaries {
    pub architecture: Architecture,
    pub dir: PathBuf,
    /// A `swarmctl` that runs on this machine. It generates the man pages and shell completions.
    pub host_swarmctl: PathBuf,
}

/// Builds the packages and prints their paths.
pub fn run(args: &[String]) -> Result<()> {
    let mut bin_dir = None;
    let mut options = Options::parse(args, &["--bin-dir"], |_, value| {
        bin_dir = Some(PathBuf::from(value));
        Ok(())
    })?;

    if options.formats.is_empty() {
        options.formats = available_formats();
    } else if let Some(format) = options.formats.iter().find(|f| !process::is_installed(f.tool())) {
        bail!("{} is not installed: install the package {}", format.tool(), format.tool_package());
    }

    let target = workspace::metadata()?.target_dir;
    let dir = match bin_dir {
        Some(dir) => dir,
        None => {
            setup::run(setup::Purpose::Build)?;
            workspace::build_release()?;
            target.join("release")
        }
    };

    let binaries =
        Binaries { architecture: Architecture::host()?, host_swarmctl: dir.join("swarmctl"), dir };
    let output = options.create_output(&target.join("package"))?;
    let artifacts = build(&binaries, &output, &options)?;
    checksums::finish(&output, artifacts)
}

/// Builds a package of each selected format in `output`, an absolute path, and returns the files.
pub fn build(binaries: &Binaries, output: &Path, options: &Options) -> Result<Vec<PathBuf>> {
    let staging = output.join(".staging");
    if staging.exists() {
        fs::remove_dir_all(&staging).context("failed to remove an interrupted build")?;
    }
    let artifacts = build_in(&staging, binaries, output, options);
    let _ = fs::remove_dir_all(&staging);
    artifacts
}

/// Builds the Debian package of this machine's binaries in `bin_dir`, and returns its path in
/// `output`, an absolute path. It is only lightly compressed, because it is meant for tests.
pub fn build_debian(bin_dir: &Path, output: &Path) -> Result<PathBuf> {
    let binaries = Binaries {
        architecture: Architecture::host()?,
        dir: bin_dir.to_owned(),
        host_swarmctl: bin_dir.join("swarmctl"),
    };
    let options = Options { compression: 1, formats: vec![Format::Deb], ..Options::default() };

    workspace::create_empty_dir(output)?;
    let artifacts = build(&binaries, output, &options)?;
    let package = artifacts.first().cloned().context("no Debian package was built")?;
    checksums::finish(output, artifacts)?;
    Ok(package)
}

fn build_in(
    staging: &Path,
    binaries: &Binaries,
    output: &Path,
    options: &Options,
) -> Result<Vec<PathBuf>> {
    let tree = InstallTree::create(binaries, staging, options)?;
    let mut artifacts = Vec::new();
    for format in &options.formats {
        match format {
            Format::Deb => artifacts.push(debian::build(&tree, output, options)?),
            Format::Rpm => artifacts.push(rpm::build(&tree, output, options)?),
            Format::Tar => {
                for dir in [&tree.root, &tree.symbols] {
                    artifacts.push(archive::build(dir, output, options)?);
                }
            }
        }
    }
    Ok(artifacts)
}

/// Returns the formats whose tool is installed.
fn available_formats() -> Vec<Format> {
    let (available, skipped): (Vec<Format>, Vec<Format>) =
        Format::ALL.into_iter().partition(|format| process::is_installed(format.tool()));
    for format in skipped {
        println!("{} is not installed; skipping its package format", format.tool());
    }
    available
}
