//! `cargo xtask setup`: installs missing system packages with apt. Other commands also call it. If all packages are
//! present, it makes no changes and does not require root.
//!
//! - [`apt`]: the package manager.
//! - [`policy`]: prevents packages from starting services.
//! - [`python`]: Python virtual environments.
//! - [`clients`]: optional third-party clients for tests.

pub mod apt;
pub mod clients;
mod policy;
pub mod python;

use anyhow::{Context, Result, bail};

use crate::process;
use crate::workspace::cargo;

/// A way to check whether a requirement is present. The package database is not used, because software may have been
/// installed without apt.
#[derive(Debug, Clone, Copy)]
enum Probe {
    Binary(&'static str),
    /// A library, by its pkg-config name.
    Library(&'static str),
    File(&'static str),
}

/// A required system package.
#[derive(Debug, Clone, Copy)]
struct Requirement {
    package: &'static str,
    probe: Probe,
    reason: &'static str,
}

const fn require(package: &'static str, probe: Probe, reason: &'static str) -> Requirement {
    Requirement { package, probe, reason }
}

/// All required packages. `protoc` and CMake are not needed: a Rust crate compiles the Protobuf files, and aws-lc builds
/// without CMake.
const REQUIREMENTS: &[Requirement] = &[
    require("gcc", Probe::Binary("cc"), "build: linker, and C compiler for aws-lc and zstd"),
    require("libc6-dev", Probe::File("/usr/include/stdlib.h"), "build: C library headers"),
    require("pkg-config", Probe::Binary("pkg-config"), "build: finds libseccomp"),
    require("libseccomp-dev", Probe::Library("libseccomp"), "build: seccomp filters"),
    require("git", Probe::Binary("git"), "tidy: lists repository files"),
    require("iproute2", Probe::Binary("ip"), "lab: links and namespaces"),
    require("nftables", Probe::Binary("nft"), "lab: network partitions; tests: rule inspection"),
    require("util-linux", Probe::Binary("nsenter"), "lab: enters namespaces"),
    require("procps", Probe::Binary("ps"), "tests: process inspection"),
    require("busybox-static", Probe::File("/bin/busybox"), "demo and tests: minimal image"),
    require("wireguard-go", Probe::Binary("wireguard-go"), "bench: encryption baseline"),
    require(
        "postgresql",
        Probe::File("/usr/lib/postgresql"),
        "tests: containerized database server",
    ),
    require("docker-registry", Probe::Binary("docker-registry"), "tests: image registry"),
    require("openssh-server", Probe::File("/usr/sbin/sshd"), "tests: SSH transport"),
    require("iptables", Probe::File("/usr/sbin/iptables-legacy"), "tests: legacy firewall rules"),
    require("tmux", Probe::Binary("tmux"), "tests: terminal screen capture"),
    require("zsh", Probe::Binary("zsh"), "tests: shell completion"),
    require("fish", Probe::Binary("fish"), "tests: shell completion"),
    require("chromium", Probe::Binary("chromium"), "tests: web UI"),
    require("skopeo", Probe::Binary("skopeo"), "tests: third-party registry client"),
    require("umoci", Probe::Binary("umoci"), "tests: OCI layout modification"),
    require("buildah", Probe::Binary("buildah"), "tests: third-party image builder"),
];

/// Installs missing packages and prints the purpose of each.
pub fn run() -> Result<()> {
    let missing: Vec<&Requirement> =
        REQUIREMENTS.iter().filter(|requirement| !is_present(requirement.probe)).collect();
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

/// Pinned `cargo-deny` version that builds with the project's toolchain.
const CARGO_DENY: &str = "cargo-deny@0.22.2";

/// Installs `cargo-deny` if it is missing. A debug build compiles three times faster and still runs in seconds.
pub fn install_cargo_deny() -> Result<()> {
    if process::succeeds(cargo().args(["deny", "--version"])) {
        return Ok(());
    }
    let args = ["install", "--quiet", "--locked", "--debug", CARGO_DENY];
    process::run(cargo().args(args)).context("failed to install cargo-deny")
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
    fn probes_without_package_manager() {
        assert!(is_present(Probe::Binary("sh")));
        assert!(!is_present(Probe::Binary("no-such-program")));
        assert!(is_present(Probe::File("/proc/self")));
        assert!(!is_present(Probe::Library("no-such-library")));
    }
}
