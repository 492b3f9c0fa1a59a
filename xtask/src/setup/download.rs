//! Tools that are unpacked into a directory instead of being installed on the system.
//!
//! A tool is assembled in a staging directory. Its stamp, which records its whole definition, is
//! written last. A tool without a matching stamp is therefore outdated or incomplete, and is
//! replaced.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{apt, conda, directory, python};
use crate::process;

/// Definition of a tool.
#[derive(Debug, Clone, Copy)]
pub struct Download {
    /// Name of the file or directory that holds the tool.
    pub name: &'static str,
    /// Sources, which are unpacked into one tree: conda packages first, then the others in order.
    pub sources: &'static [Source],
    /// Paths in the tree to keep, each with a destination that starts with `name`. Without a
    /// selection, the whole tree is kept.
    pub selection: Option<&'static [(&'static str, &'static str)]>,
}

/// Origin of files. Dependencies are never resolved, so a source lists everything that it needs.
#[derive(Debug, Clone, Copy)]
pub enum Source {
    /// Packages from conda-forge, as `NAME=VERSION=BUILD_NUMBER`.
    Conda(&'static [&'static str]),
    /// Packages from the named Debian release.
    Debian(&'static str, &'static [&'static str]),
    /// A package from the Debian release of this machine.
    HostDebian(&'static str),
    /// A virtual environment with these packages, as printed by `pip freeze`. The environment is
    /// moved, which breaks its scripts: run them with `bin/python`.
    Python(&'static str),
    /// One directory of a large wheel, added to the virtual environment of an earlier source.
    WheelDir { wheel: &'static str, dir: &'static str },
    /// The contents of `package.json` and `package-lock.json`. Another source provides Node.js.
    Npm { manifest: &'static str, lock: &'static str },
    /// An executable file with the given text.
    Script { path: &'static str, text: &'static str },
}

/// Installs the tools that are missing or outdated in `dir`, which must be an absolute path.
pub fn install(downloads: &[Download], dir: &Path) -> Result<()> {
    if downloads.iter().all(|download| download.is_current(dir)) {
        return Ok(());
    }

    // Another process may have installed some of the tools while this one waited for the lock.
    let _lock = directory::lock(dir)?;
    let missing: Vec<&Download> =
        downloads.iter().filter(|download| !download.is_current(dir)).collect();

    let staging_dir = dir.join(".staging");
    directory::remove(&staging_dir)?;
    unpack_conda_packages(&missing, &staging_dir)?;

    for download in missing {
        let name = download.name;
        println!("setup: installing {name}");
        let tree = staging_dir.join(name);
        download.assemble(&tree).with_context(|| format!("failed to fetch {name}"))?;
        download.commit(&tree, dir).with_context(|| format!("failed to install {name}"))?;
    }
    directory::remove(&staging_dir)
}

/// Returns the packages of a [`Source::Python`].
pub fn requirements(lock: &str) -> impl Iterator<Item = &str> {
    lock.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace)
}

/// Unpacks the conda packages of all tools in one batch, so that the index is loaded once.
fn unpack_conda_packages(downloads: &[&Download], staging_dir: &Path) -> Result<()> {
    let mut batch = Vec::new();
    for download in downloads {
        let tree = staging_dir.join(download.name);
        for source in download.sources {
            if let Source::Conda(packages) = source {
                batch.extend(packages.iter().map(|package| (*package, tree.clone())));
            }
        }
    }
    conda::unpack(&batch)
}

impl Download {
    fn is_current(&self, dir: &Path) -> bool {
        let stamp = fs::read_to_string(self.stamp_path(dir));
        stamp.is_ok_and(|stamp| stamp == self.stamp()) && dir.join(self.name).exists()
    }

    fn stamp(&self) -> String {
        format!("{self:?}")
    }

    fn stamp_path(&self, dir: &Path) -> PathBuf {
        dir.join(format!(".{}.stamp", self.name))
    }

    /// Adds the other sources to a tree in which the conda packages have been unpacked.
    fn assemble(&self, tree: &Path) -> Result<()> {
        fs::create_dir_all(tree)?;
        for source in self.sources {
            match *source {
                Source::Conda(_) => {}
                Source::Debian(release, packages) => {
                    apt::download_and_extract_from_release(release, packages, tree)?;
                }
                Source::HostDebian(package) => apt::download_and_extract(&[package], tree)?,
                Source::Python(lock) => {
                    let mut args = vec!["--no-build-isolation"];
                    args.extend(requirements(lock));
                    python::create_venv(tree, &args)?;
                }
                Source::WheelDir { wheel, dir } => python::add_wheel_dir(tree, wheel, dir)?,
                Source::Npm { manifest, lock } => install_node_modules(tree, manifest, lock)?,
                Source::Script { path, text } => {
                    fs::write(tree.join(path), text)?;
                    fs::set_permissions(tree.join(path), fs::Permissions::from_mode(0o755))?;
                }
            }
        }
        Ok(())
    }

    /// Replaces the tool in `dir` with the files of an assembled tree.
    fn commit(&self, tree: &Path, dir: &Path) -> Result<()> {
        directory::remove(&self.stamp_path(dir))?;
        directory::remove(&dir.join(self.name))?;

        if let Some(selection) = self.selection {
            for (from, to) in selection {
                directory::move_path(&tree.join(from), &dir.join(to))?;
            }
        } else {
            directory::move_path(tree, &dir.join(self.name))?;
        }

        fs::write(self.stamp_path(dir), self.stamp()).context("failed to write the stamp")
    }
}

fn install_node_modules(tree: &Path, manifest: &str, lock: &str) -> Result<()> {
    fs::write(tree.join("package.json"), manifest)?;
    fs::write(tree.join("package-lock.json"), lock)?;

    let mut npm = Command::new(tree.join("bin/node"));
    npm.arg("lib/node_modules/npm/bin/npm-cli.js").current_dir(tree);
    process::run(npm.args([
        "ci",
        "--ignore-scripts",
        "--no-audit",
        "--no-fund",
        "--no-update-notifier",
    ]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Download = Download {
        name: "tool",
        sources: &[Source::Script { path: "run", text: "old" }],
        selection: None,
    };
    const NEW: Download =
        Download { sources: &[Source::Script { path: "run", text: "new" }], ..OLD };

    #[test]
    fn reinstalls_only_outdated_and_incomplete_tools() {
        let dir = std::env::temp_dir().join(format!("xtask-download-{}", std::process::id()));
        let program = dir.join("tool/run");
        let install_and_read = |download| {
            install(&[download], &dir).unwrap();
            fs::read_to_string(&program).unwrap()
        };
        assert_eq!(install_and_read(OLD), "old");

        fs::write(&program, "untouched").unwrap();
        assert_eq!(install_and_read(OLD), "untouched");
        assert_eq!(install_and_read(NEW), "new");

        // This installation stops after it has replaced the first file.
        let selection = &[("run", "tool/run"), ("missing", "tool/other")];
        assert!(install(&[Download { selection: Some(selection), ..OLD }], &dir).is_err());
        assert_eq!(install_and_read(NEW), "new");

        fs::remove_dir_all(&dir).unwrap();
    }
}
