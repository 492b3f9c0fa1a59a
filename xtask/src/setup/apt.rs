//! Non-interactive wrapper for apt.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Once;

use anyhow::{Context, Result, bail};

use super::directory;
use crate::architecture::Architecture;
use crate::process;

/// Returns whether this machine has apt.
pub fn is_available() -> bool {
    process::is_installed("apt-get")
}

/// Installs packages.
pub fn install(packages: &[&str]) -> Result<()> {
    update_once();
    process::run(apt().args(["install", "-q", "--yes", "--no-install-recommends"]).args(packages))
}

/// Updates the package lists.
pub fn update() -> Result<()> {
    process::run(apt().args(["update", "-q"])).context("failed to update package lists")
}

/// Updates the package lists on the first call, because they may be missing or name files that the
/// archive no longer has. A failure is not fatal: it may concern an unrelated repository.
fn update_once() {
    static UPDATE: Once = Once::new();
    UPDATE.call_once(|| {
        if let Err(error) = update() {
            println!("setup: {error:#}");
        }
    });
}

/// Downloads packages and extracts them into `dir`, without installing or starting them.
pub fn download_and_extract(packages: &[&str], dir: &Path) -> Result<()> {
    let mut download = apt();
    download.args(["-o", "APT::Sandbox::User=root", "download", "-q"]);
    download.args(packages).current_dir(dir);
    if process::capture(&mut download).is_err() {
        update_once();
        process::run(&mut download)?;
    }
    extract(dir)
}

/// Downloads packages from a Debian release and extracts them into `dir`. The lists of the release
/// are kept in the target directory, and are fetched again only if a download fails.
pub fn download_and_extract_from_release(
    release: &str,
    packages: &[&str],
    dir: &Path,
) -> Result<()> {
    download_and_extract_foreign(release, Architecture::host()?, packages, dir)
}

/// Like [`download_and_extract_from_release`], for any architecture.
pub fn download_and_extract_foreign(
    release: &str,
    architecture: Architecture,
    packages: &[&str],
    dir: &Path,
) -> Result<()> {
    let state_dir = directory::tools().join(format!("apt-{release}-{architecture}"));
    let mut download = release_apt(&state_dir, architecture);
    download.arg("download").args(packages).current_dir(dir);

    if process::capture(&mut download).is_err() {
        fetch_release_lists(release, architecture, &state_dir)
            .with_context(|| format!("failed to fetch the package lists of {release}"))?;
        process::capture(&mut download)?;
    }
    extract(dir)
}

/// Returns the packages that installing `package` from a Debian release needs, including itself.
pub fn dependencies_in_release(
    release: &str,
    architecture: Architecture,
    package: &str,
) -> Result<Vec<String>> {
    let state_dir = directory::tools().join(format!("apt-{release}-{architecture}"));
    fetch_release_lists(release, architecture, &state_dir)?;
    simulate_install(release_apt(&state_dir, architecture), &[package])
}

/// Returns the packages that the command `apt_get` would install for `packages`.
pub(super) fn simulate_install(mut apt_get: Command, packages: &[&str]) -> Result<Vec<String>> {
    apt_get.args(["install", "--simulate", "--no-install-recommends"]).args(packages);
    let plan = process::capture(&mut apt_get)?;

    // The line of a package is `Inst NAME (VERSION …)`.
    let names = plan.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next());
    Ok(names.map(str::to_owned).collect())
}

fn fetch_release_lists(release: &str, architecture: Architecture, state_dir: &Path) -> Result<()> {
    let (_, repository) = debian_repository()?;
    fs::create_dir_all(state_dir.join("lists/partial"))?;

    // The target excludes translations and AppStream metadata.
    let source = format!("deb [target=Packages] {repository} {release} main\n");
    fs::write(state_dir.join("sources.list"), source)?;
    let mut apt = release_apt(state_dir, architecture);
    process::capture(apt.args(["update", "--error-on=any"])).map(drop)
}

/// Returns an `apt-get` command that uses the sources and lists in the absolute path `state_dir`,
/// and ignores the packages of this machine.
fn release_apt(state_dir: &Path, architecture: Architecture) -> Command {
    let state_dir = state_dir.display();
    let mut command = apt();
    for option in [
        &format!("APT::Architecture={}", architecture.debian_name()),
        &format!("APT::Architectures={}", architecture.debian_name()),
        &format!("Dir::Etc::SourceList={state_dir}/sources.list"),
        &format!("Dir::State::Lists={state_dir}/lists"),
        &format!("Dir::Cache={state_dir}"),
        // Container images disable this cache, and every command then parses the lists.
        "Dir::Cache::pkgcache=pkgcache.bin",
        "Dir::Etc::SourceParts=/dev/null",
        "Dir::State::Status=/dev/null",
        "APT::Sandbox::User=root",
    ] {
        command.args(["-o", option]);
    }
    command
}

/// Returns the name of this machine's Debian release and the URI of its repository.
pub fn debian_repository() -> Result<(String, String)> {
    // A fresh machine has no package lists.
    find_debian_repository().or_else(|_| {
        update_once();
        find_debian_repository()
    })
}

fn find_debian_repository() -> Result<(String, String)> {
    let mut query = apt();
    query.args(["indextargets", "--format", "$(CODENAME) $(REPO_URI)"]);
    query.args(["Identifier: Packages", "Origin: Debian"]);
    let repositories = process::capture(&mut query).context("failed to query apt repositories")?;

    // Skip update suites such as `bookworm-updates`.
    let mut repositories = repositories.lines().filter_map(|line| line.split_once(' '));
    let repository = repositories.find(|(name, _)| !name.contains('-'));
    let (release, uri) = repository.context("no Debian repository is configured")?;
    Ok((release.to_owned(), uri.to_owned()))
}

/// Replaces the packages in a directory with their files.
pub fn extract(dir: &Path) -> Result<()> {
    let files = dir.read_dir().with_context(|| format!("failed to read {}", dir.display()))?;
    let files = files.flatten().map(|file| file.path());
    let packages = files.filter(|path| path.extension().is_some_and(|ext| ext == "deb"));
    let packages: Vec<_> = packages.collect();
    if packages.is_empty() {
        bail!("apt-get downloaded no packages");
    }

    for package in packages {
        process::run(Command::new("dpkg").arg("--extract").arg(&package).arg(dir))?;
        directory::remove(&package)?;
    }
    Ok(())
}

fn apt() -> Command {
    let mut command = Command::new("apt-get");
    command.env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null());
    command
}
