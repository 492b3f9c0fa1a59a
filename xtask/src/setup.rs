//! `cargo xtask setup`: installs by apt what this machine lacks. Other commands call it too. If nothing is missing, it changes
//! nothing and needs no root.
//!
//! - [`apt`]: the package manager.
//! - [`policy`]: keeps packages from starting services.
//! - [`python`]: environments of Python packages.
//! - [`clients`]: programs that only tests use, and only if they can be had.

pub mod apt;
pub mod clients;
mod policy;
pub mod python;

use anyhow::{Context, Result, bail};

use crate::process;
use crate::workspace::cargo;

/// How to find out whether a package is needed, as its content may have been installed without apt.
#[derive(Debug, Clone, Copy)]
enum Probe {
    Binary(&'static str),
    /// A library by its name in pkg-config.
    Library(&'static str),
    File(&'static str),
}

/// Something that the project needs on the machine.
#[derive(Debug, Clone, Copy)]
struct Requirement {
    package: &'static str,
    probe: Probe,
    reason: &'static str,
}

const fn require(package: &'static str, probe: Probe, reason: &'static str) -> Requirement {
    Requirement { package, probe, reason }
}

/// Everything that is needed. Protocol files are compiled by a Rust crate, and aws-lc builds without cmake.
const REQUIREMENTS: &[Requirement] = &[
    require("gcc", Probe::Binary("cc"), "build: links, and compiles the C of aws-lc and zstd"),
    require("libc6-dev", Probe::File("/usr/include/stdlib.h"), "build: the same"),
    require("pkg-config", Probe::Binary("pkg-config"), "build: finds libseccomp"),
    require("libseccomp-dev", Probe::Library("libseccomp"), "build: system call filters"),
    require("git", Probe::Binary("git"), "tidy: lists the files of the repository"),
    require("iproute2", Probe::Binary("ip"), "lab: links and namespaces"),
    require("nftables", Probe::Binary("nft"), "lab: cuts and partitions; tests look at rules"),
    require("util-linux", Probe::Binary("nsenter"), "lab: enters namespaces"),
    require("procps", Probe::Binary("ps"), "tests: look at processes"),
    require("busybox-static", Probe::File("/bin/busybox"), "demo and tests: the smallest image"),
    require(
        "wireguard-go",
        Probe::Binary("wireguard-go"),
        "bench: what encryption is compared with",
    ),
    require("postgresql", Probe::File("/usr/lib/postgresql"), "tests: a server in a container"),
    require(
        "docker-registry",
        Probe::Binary("docker-registry"),
        "tests: a real registry to pull from",
    ),
    require("openssh-server", Probe::File("/usr/sbin/sshd"), "tests: reach a cluster by ssh"),
    require("tmux", Probe::Binary("tmux"), "tests: a terminal that tells what is on it"),
    require("zsh", Probe::Binary("zsh"), "tests: completes names"),
    require("fish", Probe::Binary("fish"), "tests: the same"),
    require("chromium", Probe::Binary("chromium"), "tests: looks at the web page"),
    require("skopeo", Probe::Binary("skopeo"), "tests: another client of registries"),
    require("umoci", Probe::Binary("umoci"), "tests: changes images in folders"),
    require("buildah", Probe::Binary("buildah"), "tests: makes images by itself"),
];

/// Installs what is missing, and prints what and why.
pub fn run() -> Result<()> {
    let missing: Vec<&Requirement> =
        REQUIREMENTS.iter().filter(|requirement| !is_present(requirement.probe)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    println!("setup: this machine lacks");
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
        bail!("installed {}, but what they should bring is not there", still_missing.join(", "));
    }
    Ok(())
}

/// What checks dependencies; this version is known to build with the toolchain that the project asks for.
const CARGO_DENY: &str = "cargo-deny@0.22.2";

/// Installs cargo-deny from the registry of crates if it is missing. Unoptimised: it is built in a third of the time, and runs
/// for seconds.
pub fn install_cargo_deny() -> Result<()> {
    if process::succeeds(cargo().args(["deny", "--version"])) {
        return Ok(());
    }
    let args = ["install", "--quiet", "--locked", "--debug", CARGO_DENY];
    process::run(cargo().args(args)).context("install what checks dependencies")
}

/// Installs these packages without starting what they bring.
pub fn install(packages: &[&str]) -> Result<()> {
    if !process::is_installed("apt-get") {
        bail!("there is no apt-get: install by hand what matches {}", packages.join(", "));
    }
    if !is_root()? {
        bail!("installing needs root: run  apt-get install {}", packages.join(" "));
    }
    let _policy = policy::block_service_starts()?;
    apt::install(packages)?;
    policy::disable_services(packages);
    Ok(())
}

/// Whether this process has the rights of root.
pub fn is_root() -> Result<bool> {
    use std::os::unix::fs::MetadataExt;
    let metadata = std::fs::metadata("/proc/self").context("look at /proc/self")?;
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
