//! `cargo xtask package`: builds the packages for this machine's architecture in `target/package`.
//! `cargo xtask release` uses the same code for each architecture.
//!
//! - [`options`]: the flags of both commands.
//! - [`tree`]: the installation tree shared by all formats.
//! - [`debian`], [`rpm`], [`archive`] and [`image`]: the formats.
//! - [`glibc`]: the glibc version that the binaries require.
//! - [`dependencies`]: the third-party software in the binaries, and its licenses.
//! - [`manual`]: the man pages and shell completions.
//! - [`keys`]: the publisher's signing keys.
//! - [`manifest`]: the signed list of files, and the script that verifies and installs a package.

pub mod archive;
mod debian;
pub mod dependencies;
pub mod glibc;
mod image;
pub mod keys;
pub mod manifest;
pub mod manual;
pub mod options;
mod rpm;
pub mod tree;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::architecture::Architecture;
use crate::{process, setup, workspace};
use manifest::Artifact;
use options::{Format, Options};
use tree::InstallTree;

/// Name of the OpenPGP public keys on the download site.
pub const KEYRING_FILE: &str = "swarm-archive-keyring.asc";
/// Path at which the packages install those keys, relative to the prefix. An upgrade can therefore
/// introduce a new key, but the site cannot.
pub const KEYRING_PATH: &str = "share/keyrings/swarm-archive-keyring.asc";

/// The binaries to package.
#[derive(Debug)]
pub struct Binaries {
    pub architecture: Architecture,
    pub dir: PathBuf,
    /// The output of [`manual::generate`]. Without it, the `swarmctl` in `dir` is run.
    pub manual: Option<PathBuf>,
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

    let binaries = Binaries { architecture: Architecture::host()?, dir, manual: None };
    let output = options.create_output(&target.join("package"))?;
    let artifacts = build(&binaries, &output, &options)?;
    manifest::finish(&output, artifacts, &options)?;
    println!("package: wrote {}", output.display());
    Ok(())
}

/// Builds a package of each selected format in `output`, an absolute path, and returns the files.
pub fn build(binaries: &Binaries, output: &Path, options: &Options) -> Result<Vec<Artifact>> {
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
    let binaries =
        Binaries { architecture: Architecture::host()?, dir: bin_dir.to_owned(), manual: None };
    let options = Options { compression: 1, formats: vec![Format::Deb], ..Options::default() };

    workspace::create_empty_dir(output)?;
    let artifacts = build(&binaries, output, &options)?;
    let package = artifacts.first().context("no Debian package was built")?.path.clone();
    manifest::finish(output, artifacts, &options)?;
    Ok(package)
}

/// Replaces `destination` with the files of a Debian package, and returns the directory of its
/// binaries.
pub fn extract_debian(file: &Path, destination: &Path) -> Result<PathBuf> {
    workspace::create_empty_dir(destination)?;
    process::run(Command::new("dpkg-deb").arg("--extract").args([file, destination]))?;
    Ok(destination.join("usr/bin"))
}

/// Writes an executable copy of a binary without its symbols. `objcopy` may have further options.
pub fn strip(mut objcopy: Command, binary: &Path, stripped: &Path) -> Result<()> {
    process::capture(objcopy.arg("--strip-all").args([binary, stripped]))?;
    Ok(fs::set_permissions(stripped, fs::Permissions::from_mode(0o755))?)
}

fn build_in(
    staging: &Path,
    binaries: &Binaries,
    output: &Path,
    options: &Options,
) -> Result<Vec<Artifact>> {
    let tree = InstallTree::create(binaries, staging, options)?;
    let mut artifacts = Vec::new();
    let architecture = Some(binaries.architecture);
    let mut add = |format, path| artifacts.push(Artifact { path, architecture, format });

    for format in &options.formats {
        match format {
            Format::Deb => add("deb", debian::build(&tree, output, options)?),
            Format::Rpm => add("rpm", rpm::build(&tree, output, options)?),
            Format::Tar => {
                add("tar", archive::build(&tree.root, output, options)?);
                add("debug-symbols", archive::build(&tree.symbols, output, options)?);
            }
            Format::Image => add("image", image::build(&tree, output, options)?),
        }
    }
    Ok(artifacts)
}

/// Returns the formats for hosts whose tool is installed. The image is left out, because it needs
/// downloads.
fn available_formats() -> Vec<Format> {
    let formats = Format::ALL.into_iter().filter(|format| *format != Format::Image);
    let (available, skipped): (Vec<Format>, Vec<Format>) =
        formats.partition(|format| process::is_installed(format.tool()));
    for format in skipped {
        println!("{} is not installed; skipping its package format", format.tool());
    }
    available
}
