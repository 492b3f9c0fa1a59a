//! The tar archives: the installation tree for any distribution, and its debug symbols.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::options::Options;
use crate::process;

/// Archives `dir` in a file of the same name in `output`.
pub fn build(dir: &Path, output: &Path, options: &Options) -> Result<PathBuf> {
    let (parent, name) = dir.parent().zip(dir.file_name()).context("invalid directory")?;
    let archive = output.join(format!("{}.tar.gz", name.display()));
    let mut tar = Command::new("tar");
    tar.args(["--create", "--owner=0", "--group=0", "--sort=name", "--file"]).arg(&archive);
    // gzip has no level 0.
    tar.arg(format!("--use-compress-program=gzip -{}", options.compression.max(1)));
    process::capture(tar.arg(name).current_dir(parent))?;
    Ok(archive)
}
