//! The files that make a directory of packages installable: `SHA256SUMS` and the script that
//! verifies it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::{process, workspace};

/// Adds the install script and the checksums of the `artifacts` to `output`, and prints all files.
pub fn finish(output: &Path, mut artifacts: Vec<PathBuf>) -> Result<()> {
    let script = output.join("install.sh");
    fs::copy(workspace::root().join("deploy/release/install.sh"), &script)
        .context("failed to copy the install script")?;
    artifacts.push(script);
    artifacts.sort();

    let names = artifacts.iter().filter_map(|path| path.file_name());
    let sums = process::capture(Command::new("sha256sum").args(names).current_dir(output))?;
    let path = output.join("SHA256SUMS");
    fs::write(&path, sums).context("failed to write SHA256SUMS")?;
    artifacts.push(path);

    for path in artifacts {
        let size = fs::metadata(&path)?.len() as f64 / 1e6;
        println!("{size:8.1} MB  {}", path.display());
    }
    Ok(())
}
