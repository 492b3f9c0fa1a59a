//! Gives binaries a later version without compiling them, so that upgrades can be tested.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::process;

/// Returns the next minor version with the specified patch number, such as `0.2.0`.
pub fn number(patch: u32) -> Result<String> {
    let major = env!("CARGO_PKG_VERSION_MAJOR");
    let minor = env!("CARGO_PKG_VERSION_MINOR").parse::<u32>()? + 1;
    Ok(format!("{major}.{minor}.{patch}"))
}

/// Returns the next patch release of this checkout's version, such as `0.1.1`.
pub fn patch_number() -> Result<String> {
    let major = env!("CARGO_PKG_VERSION_MAJOR");
    let minor = env!("CARGO_PKG_VERSION_MINOR");
    let patch = env!("CARGO_PKG_VERSION_PATCH").parse::<u32>()? + 1;
    Ok(format!("{major}.{minor}.{patch}"))
}

/// Rewrites the stamp that `crates/api/src/cluster/version/stamp.rs` defines. The files may be hard links
/// to the binaries under test, because sed replaces them instead of modifying them.
pub fn stamp(bin_dir: &Path, new_version: &str) -> Result<()> {
    let old_version = env!("CARGO_PKG_VERSION");
    let script = format!("s/(swarm-version-stamp:){old_version:32}/\\1{new_version:32}/");

    let mut sed = Command::new("sed");
    sed.env("LC_ALL", "C").current_dir(bin_dir);
    process::capture(sed.args(["-Ei", &script, "swarmd", "swarmctl"])).map(drop)
}
