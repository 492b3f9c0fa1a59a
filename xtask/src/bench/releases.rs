//! The packages for the case `cluster/install`, compressed and signed as in a real release.

use std::path::Path;

use anyhow::Result;

use crate::architecture::Architecture;
use crate::package::{self, keys};
use crate::release::{self, next_version};

/// Writes two releases of the binaries in `bin_dir`: `output/old`, and `output/new` with the next
/// minor version.
pub fn build(bin_dir: &Path, output: &Path) -> Result<()> {
    let key_dir = output.join("keys");
    keys::generate(&key_dir)?;
    let keys = key_dir.join("keys.pem");
    build_release(env!("CARGO_PKG_VERSION"), bin_dir, &keys, &output.join("old"))?;

    let swarmctl = bin_dir.join("swarmctl");
    let new_bin_dir = release::collect(Architecture::host()?, bin_dir, &swarmctl, output)?;
    next_version::stamp(&new_bin_dir, &next_version::number(0)?)?;
    build_release(&next_version::number(0)?, &new_bin_dir, &keys, &output.join("new"))
}

fn build_release(version: &str, bin_dir: &Path, keys: &Path, output: &Path) -> Result<()> {
    let mut args = ["--version", version, "--format", "deb"].map(str::to_owned).to_vec();
    for (flag, path) in [("--bin-dir", bin_dir), ("--keys", keys), ("--output", output)] {
        args.extend([flag.to_owned(), path.display().to_string()]);
    }
    package::run(&args)
}
