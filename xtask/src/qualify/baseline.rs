//! The binaries of the last release, built from the Git history. The suite `last-release` upgrades
//! them, and `benchmarks` measures them, because stored results depend on their machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::sources;
use crate::{package, process, workspace};

/// The commit of the last release.
const COMMIT: &str = "030002c634f6846ba93c1f933b0ed730964c0354";

/// Location of the baseline's sources during the build. Cargo applies the configuration of every
/// parent directory, so it must be neither below this repository nor below one that all can write.
const SOURCE_DIR: &str = "/var/cache/swarm-last-release";

/// Builds the baseline's package, and returns the directory of its binaries. Later calls compile
/// only what the toolchain or its settings have invalidated.
pub fn build() -> Result<PathBuf> {
    let dir = workspace::metadata()?.target_dir.join("qualify/baseline").join(COMMIT);
    let output = dir.join("package");
    workspace::create_empty_dir(&output)?;

    let source = Path::new(SOURCE_DIR);
    workspace::create_empty_dir(source)?;
    let built = export(source).and_then(|()| build_package(source, &dir.join("target"), &output));
    let _ = fs::remove_dir_all(source);
    built?;

    package::extract_debian(&find_package(&output)?, &dir.join("extracted"))
}

/// Writes the files of the baseline to the directory `source`.
fn export(source: &Path) -> Result<()> {
    let archive = source.join("baseline.tar");
    let mut git = sources::git(&workspace::root());
    process::capture(git.args(["archive", COMMIT, "--output"]).arg(&archive))
        .context("failed to read the baseline: in a shallow clone, run git fetch --unshallow")?;

    process::run(Command::new("tar").arg("-xf").arg(&archive).current_dir(source))
}

/// Builds the Debian package in `output` with the baseline's own xtask, which knows its features.
fn build_package(source: &Path, target_dir: &Path, output: &Path) -> Result<()> {
    let mut cargo = workspace::cargo();
    cargo.current_dir(source).env("CARGO_TARGET_DIR", target_dir);

    // Cargo has passed the current build settings to this process, such as those of the allocator.
    // They would override the baseline's, which would hide a regression that they cause.
    let config = fs::read_to_string(workspace::root().join(".cargo/config.toml"))?;
    for name in configured_variables(&config) {
        cargo.env_remove(name);
    }

    cargo.args(["xtask", "package", "--format", "deb", "--compression", "1", "--output"]);
    process::run(cargo.arg(output))
}

/// Returns the names in the table `[env]` of a Cargo configuration.
fn configured_variables(config: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut table = "";
    for line in config.lines().filter(|line| !line.starts_with('#')) {
        if line.starts_with('[') {
            table = line;
        } else if table == "[env]"
            && let Some((name, _)) = line.split_once('=')
        {
            names.push(name.trim());
        }
    }
    names
}

fn find_package(dir: &Path) -> Result<PathBuf> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            return Ok(path);
        }
    }
    bail!("the baseline wrote no Debian package to {}", dir.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_only_the_variables_of_a_configuration() {
        let config =
            "[alias]\nxtask = 'run'\n\n[env]\n# A = 1\nB = 'x=1'\nC='2'\n[build]\njobs = 1\n";
        assert_eq!(configured_variables(config), ["B", "C"]);
    }
}
