//! The restic program that `swarmd-volume` runs. It is `swarmd-restic` in the directory of the other
//! binaries, in a package as well as in `target/debug`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::{apt, conda, directory};
use crate::architecture::Architecture;

/// The name that `crates/agent/volume` looks for.
pub const PROGRAM: &str = "swarmd-restic";
/// The Debian release that provides the build for arm64, which conda-forge lacks.
const DEBIAN_RELEASE: &str = "trixie";

/// Returns the pinned version.
pub fn version(architecture: Architecture) -> &'static str {
    match architecture {
        Architecture::X86_64 => "0.18.1",
        Architecture::Aarch64 => "0.18.0",
    }
}

/// Downloads the program unless that was done before, and returns its path.
pub fn fetch(architecture: Architecture) -> Result<PathBuf> {
    let program = match architecture {
        Architecture::X86_64 => "bin/restic",
        Architecture::Aarch64 => "usr/bin/restic",
    };
    Ok(fetch_package(architecture)?.join(program))
}

/// Returns a directory with the licenses of restic and of the Go modules in it.
pub fn fetch_licenses() -> Result<PathBuf> {
    Ok(fetch_package(Architecture::X86_64)?.join("info/licenses"))
}

/// Puts this machine's restic into a directory of binaries, unless it is already there.
pub fn install(bin_dir: &Path) -> Result<()> {
    let program = fetch(Architecture::host()?)?;
    let installed = bin_dir.join(PROGRAM);
    if fs::read(&installed).ok() == Some(fs::read(&program)?) {
        return Ok(());
    }

    // A lab may be running the old file.
    let partial = installed.with_extension("partial");
    fs::create_dir_all(bin_dir)?;
    fs::copy(&program, &partial).context("failed to copy restic")?;
    directory::move_path(&partial, &installed)
}

fn fetch_package(architecture: Architecture) -> Result<PathBuf> {
    let version = version(architecture);
    let parent = directory::tools().join("restic");
    let dir = parent.join(format!("{version}-{architecture}"));

    let _lock = directory::lock(&parent)?;
    if dir.exists() {
        return Ok(dir);
    }

    let partial = parent.join("partial");
    directory::remove(&partial)?;
    fs::create_dir(&partial)?;
    let result = match architecture {
        Architecture::X86_64 => {
            conda::unpack(&[(&format!("linux-64/restic={version}=0"), partial.clone())])
        }
        Architecture::Aarch64 => {
            let package = format!("restic={version}-*");
            apt::download_and_extract_foreign(DEBIAN_RELEASE, architecture, &[&package], &partial)
        }
    };
    result.with_context(|| format!("failed to download restic {version} for {architecture}"))?;

    directory::move_path(&partial, &dir)?;
    Ok(dir)
}
