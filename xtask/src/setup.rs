//! `cargo xtask setup`: installs missing system packages and test tools. Other commands also call
//! it. If everything is present, it makes no changes and does not require root.
//!
//! - [`tools`]: the table of test tools and their pins.
//! - [`download`]: installs tools in the target directory.
//! - [`directory`]: locks and replaces the directories of tools.
//! - [`manual`]: instructions for machines without apt.
//! - [`apt`]: the package manager.
//! - [`foreign`]: packages of other architectures.
//! - [`rust_std`]: the standard library for other targets.
//! - [`policy`]: prevents packages from starting services.
//! - [`python`]: Python virtual environments.
//! - [`conda`]: programs from conda-forge.
//! - [`restic`]: the restic program that is shipped with the binaries.
//! - [`cargo_tools`]: Cargo subcommands.

pub mod apt;
pub mod cargo_tools;
mod conda;
mod directory;
mod download;
pub mod foreign;
pub mod manual;
mod policy;
pub mod python;
pub mod restic;
pub mod rust_std;
pub mod tools;

use anyhow::{Context, Result, bail};

use self::Probe::{Binary, File, Library};
use self::Purpose::{Bench, Build, Lab, Test};
use crate::{process, workspace};

/// A way to check whether a requirement is present. The package database is not used, because
/// software may have been installed without apt.
#[derive(Debug, Clone, Copy)]
enum Probe {
    Binary(&'static str),
    /// A library, by its pkg-config name.
    Library(&'static str),
    File(&'static str),
}

/// The activity that needs a package. Each purpose includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    Build,
    Lab,
    /// All system packages among the [`tools`].
    Test,
    Bench,
}

/// A system package, by its name in Debian.
#[derive(Debug, Clone, Copy)]
struct Package {
    name: &'static str,
    probe: Probe,
    reason: &'static str,
}

/// A package and the first purpose that needs it.
#[derive(Debug, Clone, Copy)]
struct Requirement {
    purpose: Purpose,
    package: Package,
}

const fn require(
    purpose: Purpose,
    package: &'static str,
    probe: Probe,
    reason: &'static str,
) -> Requirement {
    Requirement { purpose, package: Package { name: package, probe, reason } }
}

/// The packages other than test tools. `protoc` and CMake are not needed: a Rust crate compiles the
/// Protobuf files, and aws-lc builds without CMake.
const REQUIREMENTS: &[Requirement] = &[
    require(Build, "gcc", Binary("cc"), "linker, and C compiler for aws-lc and zstd"),
    require(Build, "make", Binary("make"), "builds jemalloc"),
    require(Build, "libc6-dev", File("/usr/include/stdlib.h"), "C library headers"),
    require(Build, "pkg-config", Binary("pkg-config"), "finds libseccomp"),
    require(Build, "libseccomp-dev", Library("libseccomp"), "seccomp filters"),
    require(Lab, "iproute2", Binary("ip"), "links and namespaces"),
    require(Lab, "nftables", Binary("nft"), "network partitions"),
    require(Lab, "util-linux", Binary("nsenter"), "enters namespaces"),
    require(Bench, "iperf3", Binary("iperf3"), "overlay throughput"),
    require(Bench, "redis-server", Binary("redis-server"), "requests between services"),
    require(Bench, "redis-tools", Binary("redis-benchmark"), "requests between services"),
    require(Bench, "rsync", Binary("rsync"), "volume move baseline"),
    require(Bench, "wireguard-tools", Binary("wg"), "configures wireguard-go"),
];

fn packages(purpose: Purpose) -> Vec<Package> {
    let required = REQUIREMENTS.iter().filter(|requirement| requirement.purpose <= purpose);
    let mut packages: Vec<Package> = required.map(|requirement| requirement.package).collect();
    if purpose >= Test {
        packages.extend(tools::system_packages());
    }
    packages
}

/// Runs `cargo xtask setup [restic]`.
pub fn command(args: &[String]) -> Result<()> {
    match args {
        [] => all(),
        [name] if name == "restic" => install_debug_restic(),
        _ => bail!("usage: cargo xtask setup [restic]"),
    }
}

/// Adds restic to the binaries of `cargo build`.
pub fn install_debug_restic() -> Result<()> {
    restic::install(&workspace::metadata()?.target_dir.join("debug"))
}

/// Installs everything that `cargo xtask verify` needs.
fn all() -> Result<()> {
    run(Test)?;
    install_debug_restic()?;

    let mut names = tools::names();
    names.retain(|name| !tools::QUALIFICATION_ONLY.contains(name));
    tools::install(&names)?;

    cargo_tools::NEXTEST.install()?;
    cargo_tools::DENY.install()
}

/// Installs the missing packages for a purpose and prints the reason for each.
pub fn run(purpose: Purpose) -> Result<()> {
    install_missing(&packages(purpose))
}

/// Returns the Debian names of the missing packages for a purpose.
pub fn missing_packages(purpose: Purpose) -> Vec<&'static str> {
    missing_names(&packages(purpose))
}

fn missing_names(packages: &[Package]) -> Vec<&'static str> {
    let missing = packages.iter().filter(|package| !is_present(package.probe));
    missing.map(|package| package.name).collect()
}

fn install_missing(packages: &[Package]) -> Result<()> {
    let missing = missing_names(packages);
    if missing.is_empty() {
        return Ok(());
    }

    println!("setup: installing missing packages");
    for package in packages.iter().filter(|package| missing.contains(&package.name)) {
        println!("  {:16} {}", package.name, package.reason);
    }
    install(&missing)?;

    let still_missing = missing_names(packages);
    if !still_missing.is_empty() {
        bail!("installed {}, but the expected files are still missing", still_missing.join(", "));
    }
    Ok(())
}

/// Installs packages without starting their services.
pub fn install(packages: &[&str]) -> Result<()> {
    if !apt::is_available() {
        bail!("required packages are missing: {}", manual::instruction(packages));
    }
    if !is_root()? {
        bail!("installation requires root: run apt-get install {}", packages.join(" "));
    }

    let _policy = policy::block_service_starts()?;
    apt::install(packages)?;
    policy::disable_services(packages);
    Ok(())
}

/// Returns whether this process is running as root.
pub fn is_root() -> Result<bool> {
    use std::os::unix::fs::MetadataExt;
    // The directory of a process in `/proc` belongs to its effective user.
    let metadata = std::fs::metadata("/proc/self").context("failed to stat /proc/self")?;
    Ok(metadata.uid() == 0)
}

fn is_present(probe: Probe) -> bool {
    match probe {
        Probe::Binary(name) => process::is_installed(name),
        Probe::Library(name) => {
            process::succeeds(std::process::Command::new("pkg-config").args(["--exists", name]))
        }
        Probe::File(path) => std::path::Path::new(path).exists(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lab_needs_no_test_packages() {
        let packages = |purpose| packages(purpose).iter().map(|p| p.name).collect::<Vec<_>>();
        assert!(packages(Lab).contains(&"gcc") && packages(Lab).contains(&"iproute2"));
        assert!(!packages(Lab).contains(&"chromium-headless-shell"));
        assert!(packages(Test).contains(&"chromium-headless-shell"));
    }

    #[test]
    fn probes_without_package_manager() {
        assert!(is_present(Probe::Binary("sh")));
        assert!(!is_present(Probe::Binary("no-such-program")));
        assert!(is_present(Probe::File("/proc/self")));
        assert!(!is_present(Probe::Library("no-such-library")));
    }
}
