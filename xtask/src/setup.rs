//! `cargo xtask setup`: installs missing system packages with apt. Other commands also call it. If all packages are
//! present, it makes no changes and does not require root.
//!
//! - [`apt`]: the package manager.
//! - [`foreign`]: packages of other architectures.
//! - [`rust_std`]: the standard library for other targets.
//! - [`policy`]: prevents packages from starting services.
//! - [`python`]: Python virtual environments.
//! - [`conda`]: programs from conda-forge.
//! - [`clients`]: third-party clients for tests.
//! - [`cargo_tools`]: Cargo subcommands.

pub mod apt;
pub mod cargo_tools;
pub mod clients;
mod conda;
pub mod foreign;
mod policy;
pub mod python;
pub mod rust_std;

use anyhow::{Context, Result, bail};

use self::Probe::{Binary, File, Library};
use self::Purpose::{Bench, Build, Lab, Test};
use crate::process;

/// A way to check whether a requirement is present. The package database is not used, because software may have been
/// installed without apt.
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
    Test,
    Bench,
}

/// A required system package.
#[derive(Debug, Clone, Copy)]
struct Requirement {
    purpose: Purpose,
    package: &'static str,
    probe: Probe,
    reason: &'static str,
}

const fn require(
    purpose: Purpose,
    package: &'static str,
    probe: Probe,
    reason: &'static str,
) -> Requirement {
    Requirement { purpose, package, probe, reason }
}

/// All required packages. `protoc` and CMake are not needed: a Rust crate compiles the Protobuf files, and aws-lc builds
/// without CMake.
const REQUIREMENTS: &[Requirement] = &[
    require(Build, "gcc", Binary("cc"), "linker, and C compiler for aws-lc and zstd"),
    require(Build, "make", Binary("make"), "builds jemalloc"),
    require(Build, "libc6-dev", File("/usr/include/stdlib.h"), "C library headers"),
    require(Build, "pkg-config", Binary("pkg-config"), "finds libseccomp"),
    require(Build, "libseccomp-dev", Library("libseccomp"), "seccomp filters"),
    require(Lab, "iproute2", Binary("ip"), "links and namespaces"),
    require(Lab, "nftables", Binary("nft"), "network partitions"),
    require(Lab, "util-linux", Binary("nsenter"), "enters namespaces"),
    require(Test, "git", Binary("git"), "Git build contexts and followed stacks"),
    require(Test, "curl", Binary("curl"), "third-party HTTPS client"),
    require(Test, "procps", Binary("ps"), "process inspection"),
    require(Test, "iptables", Binary("iptables-legacy"), "third-party firewall rules"),
    require(Test, "busybox-static", File("/bin/busybox"), "minimal image"),
    require(Test, "postgresql", File("/usr/lib/postgresql"), "containerized database server"),
    require(Test, "docker-registry", Binary("docker-registry"), "image registry"),
    require(Test, "openssh-server", File("/usr/sbin/sshd"), "SSH transport"),
    require(Test, "fuse3", Binary("fusermount3"), "mounts of the rclone volume plugin"),
    require(Test, "tmux", Binary("tmux"), "terminal screen capture"),
    require(Test, "zsh", Binary("zsh"), "shell completion"),
    require(Test, "fish", Binary("fish"), "shell completion"),
    require(Test, "chromium-headless-shell", Binary("chromium-headless-shell"), "web UI"),
    require(Test, "skopeo", Binary("skopeo"), "third-party registry client"),
    require(Test, "umoci", Binary("umoci"), "OCI layout modification"),
    require(Test, "buildah", Binary("buildah"), "third-party image builder"),
    require(Test, "rpm", Binary("rpmbuild"), "RPM package"),
    require(Test, "xfsprogs", File("/sbin/mkfs.xfs"), "filesystem with reflinks"),
    require(Bench, "iperf3", Binary("iperf3"), "overlay throughput"),
    require(Bench, "rsync", Binary("rsync"), "volume move baseline"),
    require(Bench, "wireguard-go", Binary("wireguard-go"), "encryption baseline"),
];

fn requirements(purpose: Purpose) -> impl Iterator<Item = &'static Requirement> {
    REQUIREMENTS.iter().filter(move |requirement| requirement.purpose <= purpose)
}

/// Installs everything that `cargo xtask verify` needs.
pub fn all() -> Result<()> {
    for_tests()?;
    cargo_tools::DENY.install()
}

/// Installs the packages, the third-party clients and the runner that the tests need.
pub fn for_tests() -> Result<()> {
    run(Test)?;
    clients::fetch()?;
    cargo_tools::NEXTEST.install()
}

/// Installs the missing packages for a purpose and prints the reason for each.
pub fn run(purpose: Purpose) -> Result<()> {
    let missing: Vec<&Requirement> =
        requirements(purpose).filter(|requirement| !is_present(requirement.probe)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    println!("setup: installing missing packages");
    for requirement in &missing {
        println!("  {:16} {}", requirement.package, requirement.reason);
    }
    install(&missing.iter().map(|requirement| requirement.package).collect::<Vec<_>>())?;
    let still_missing: Vec<&str> = missing
        .iter()
        .filter(|requirement| !is_present(requirement.probe))
        .map(|requirement| requirement.package)
        .collect();
    if !still_missing.is_empty() {
        bail!("installed {}, but the expected files are still missing", still_missing.join(", "));
    }
    Ok(())
}

/// Installs packages without starting their services.
pub fn install(packages: &[&str]) -> Result<()> {
    if !process::is_installed("apt-get") {
        bail!("apt-get not found: manually install the equivalent of {}", packages.join(", "));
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
        let packages = |purpose| requirements(purpose).map(|r| r.package).collect::<Vec<_>>();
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
