//! The man pages and shell completions, which `swarmctl` generates.
//!
//! Generating and installing them are separate steps, so that the machine with the signing keys
//! does not have to run a binary of the release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::process;

/// Completion script path for each shell, relative to the prefix.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/swarmctl"),
    ("zsh", "share/zsh/site-functions/_swarmctl"),
    ("fish", "share/fish/vendor_completions.d/swarmctl.fish"),
];
const MAN_DIR: &str = "share/man/man1";

/// Runs `swarmctl` to write the files to the new directory `dir`.
pub fn generate(swarmctl: &Path, dir: &Path) -> Result<()> {
    fs::create_dir_all(dir)?;
    for (shell, _) in COMPLETIONS {
        let script = process::capture(Command::new(swarmctl).args(["completion", shell]))?;
        fs::write(completion_path(dir, shell), script)?;
    }
    process::capture(Command::new(swarmctl).arg("manual").arg(dir)).map(drop)
}

/// Returns each file that [`generate`] wrote to `dir`, and its path relative to the prefix.
pub fn list(dir: &Path) -> Result<Vec<(PathBuf, String)>> {
    let mut files = Vec::new();
    for (shell, path) in COMPLETIONS {
        files.push((completion_path(dir, shell), path.to_owned()));
    }
    for entry in fs::read_dir(dir).with_context(|| format!("failed to list {}", dir.display()))? {
        let entry = entry?;
        let name = entry.file_name().display().to_string();
        if name.ends_with(".1") {
            files.push((entry.path(), format!("{MAN_DIR}/{name}")));
        }
    }

    // Through a symlink, a compromised build could have the keys copied into the package.
    for (file, _) in &files {
        let is_regular = file.symlink_metadata().is_ok_and(|metadata| metadata.is_file());
        ensure!(is_regular, "{} is not a regular file", file.display());
    }
    Ok(files)
}

fn completion_path(dir: &Path, shell: &str) -> PathBuf {
    dir.join(format!("completion.{shell}"))
}
