//! Non-interactive wrapper for apt.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::process;

/// Installs packages, first updating the package lists if any package is not listed.
pub fn install(packages: &[&str]) -> Result<()> {
    if !packages.iter().all(|package| has_candidate(package)) {
        update()?;
    }
    let args = ["install", "-q", "--yes", "--no-install-recommends"];
    if process::run(apt().args(args).args(packages)).is_ok() {
        return Ok(());
    }
    // Stale package lists may refer to files that no longer exist.
    update()?;
    process::run(apt().args(args).args(packages))
}

/// Updates the package lists.
pub fn update() -> Result<()> {
    process::run(apt().args(["update", "-q"])).context("failed to update package lists")
}

/// Downloads and extracts the first available package into `dir`, without installing or starting it.
pub fn download_and_extract(packages: &[&str], dir: &Path) -> Result<()> {
    if download(packages, dir).is_err() {
        update()?;
        download(packages, dir)?;
    }
    extract(dir)
}

/// Downloads and extracts packages from a newer Debian release into `dir`. The system's package lists are not modified.
pub fn download_and_extract_from_release(
    release: &str,
    packages: &[&str],
    dir: &Path,
) -> Result<()> {
    let (_, repository) = debian_repository()?;
    // apt-get runs in `dir`, so it needs absolute paths.
    let apt_dir =
        dir.canonicalize().with_context(|| format!("failed to resolve {}", dir.display()))?;
    let apt_dir = apt_dir.join("apt");
    let lists = apt_dir.join("lists/partial");
    fs::create_dir_all(&lists).with_context(|| format!("failed to create {}", lists.display()))?;
    let sources = apt_dir.join("sources.list");
    fs::write(&sources, format!("deb {repository} {release} main\n"))
        .context("failed to write sources.list")?;
    let options = [
        format!("Dir::Etc::SourceList={}", sources.display()),
        "Dir::Etc::SourceParts=/dev/null".to_owned(),
        format!("Dir::State::Lists={}", apt_dir.join("lists").display()),
        format!("Dir::Cache={}", apt_dir.display()),
        "APT::Sandbox::User=root".to_owned(),
    ];
    let release_apt = || {
        let mut command = apt();
        command.arg("-q").args(options.iter().flat_map(|option| ["-o", option]));
        command.current_dir(dir);
        command
    };
    process::run(release_apt().arg("update"))
        .context("failed to fetch package lists of the newer release")?;
    process::run(release_apt().arg("download").args(packages))?;
    extract(dir)
}

/// Returns the name of this machine's Debian release and the URI of its repository.
pub fn debian_repository() -> Result<(String, String)> {
    let args = ["indextargets", "--format", "$(CODENAME) $(REPO_URI)", "Identifier: Packages"];
    let repositories =
        process::capture(apt().args(args)).context("failed to query apt repositories")?;
    // Skip update suites such as `bookworm-updates`.
    let mut repositories = repositories.lines().filter_map(|line| line.split_once(' '));
    let repository = repositories.find(|(name, _)| !name.contains('-'));
    let (release, uri) = repository.context("no apt repository is configured")?;
    Ok((release.to_owned(), uri.to_owned()))
}

/// Extracts all packages in a directory.
pub fn extract(dir: &Path) -> Result<()> {
    let files = dir.read_dir().with_context(|| format!("failed to read {}", dir.display()))?;
    let files = files.flatten().map(|file| file.path());
    let packages = files.filter(|path| path.extension().is_some_and(|ext| ext == "deb"));
    let packages: Vec<_> = packages.collect();
    if packages.is_empty() {
        bail!("apt-get downloaded no packages");
    }
    packages.iter().try_for_each(|package| {
        process::run(Command::new("dpkg").arg("--extract").arg(package).arg(dir))
    })
}

fn download(packages: &[&str], dir: &Path) -> Result<()> {
    let package = packages.iter().find(|package| has_candidate(package));
    let package =
        package.with_context(|| format!("package not found: {}", packages.join(" or ")))?;
    process::run(apt().args(["download", "-q", package]).current_dir(dir))
}

/// Returns whether the package lists contain an installation candidate.
fn has_candidate(package: &str) -> bool {
    let text = process::capture(Command::new("apt-cache").args(["policy", package]));
    text.is_ok_and(|text| text.contains("Candidate:") && !text.contains("Candidate: (none)"))
}

fn apt() -> Command {
    let mut command = Command::new("apt-get");
    command.env("DEBIAN_FRONTEND", "noninteractive").stdin(std::process::Stdio::null());
    command
}
