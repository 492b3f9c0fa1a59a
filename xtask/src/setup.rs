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
enum Sign {
    Program(&'static str),
    /// A library by its name in pkg-config.
    Library(&'static str),
    File(&'static str),
}

/// Something that the project needs on the machine.
#[derive(Debug, Clone, Copy)]
struct Need {
    package: &'static str,
    sign: Sign,
    reason: &'static str,
}

const fn need(package: &'static str, sign: Sign, reason: &'static str) -> Need {
    Need { package, sign, reason }
}

/// Everything that is needed. Protocol files are compiled by a Rust crate, and aws-lc builds without cmake.
const NEEDS: &[Need] = &[
    need("gcc", Sign::Program("cc"), "build: links, and compiles the C of aws-lc and zstd"),
    need("libc6-dev", Sign::File("/usr/include/stdlib.h"), "build: the same"),
    need("pkg-config", Sign::Program("pkg-config"), "build: finds libseccomp"),
    need("libseccomp-dev", Sign::Library("libseccomp"), "build: system call filters"),
    need("git", Sign::Program("git"), "tidy: lists the files of the repository"),
    need("iproute2", Sign::Program("ip"), "lab: links and namespaces"),
    need("nftables", Sign::Program("nft"), "lab: cuts and partitions; tests look at rules"),
    need("util-linux", Sign::Program("nsenter"), "lab: enters namespaces"),
    need("procps", Sign::Program("ps"), "tests: look at processes"),
    need("busybox-static", Sign::File("/bin/busybox"), "demo and tests: the smallest image"),
    need("wireguard-go", Sign::Program("wireguard-go"), "bench: what encryption is compared with"),
    need("postgresql", Sign::File("/usr/lib/postgresql"), "tests: a server in a container"),
    need(
        "docker-registry",
        Sign::Program("docker-registry"),
        "tests: a real registry to pull from",
    ),
    need("openssh-server", Sign::File("/usr/sbin/sshd"), "tests: reach a cluster by ssh"),
    need("tmux", Sign::Program("tmux"), "tests: a terminal that tells what is on it"),
    need("zsh", Sign::Program("zsh"), "tests: completes names"),
    need("fish", Sign::Program("fish"), "tests: the same"),
    need("chromium", Sign::Program("chromium"), "tests: looks at the web page"),
    need("skopeo", Sign::Program("skopeo"), "tests: another client of registries"),
    need("umoci", Sign::Program("umoci"), "tests: changes images in folders"),
    need("buildah", Sign::Program("buildah"), "tests: makes images by itself"),
];

/// Installs what is missing, and prints what and why.
pub fn run() -> Result<()> {
    let missing: Vec<&Need> = NEEDS.iter().filter(|need| !is_there(need.sign)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    println!("setup: this machine lacks");
    for need in &missing {
        println!("  {:16} {}", need.package, need.reason);
    }
    install(&missing.iter().map(|need| need.package).collect::<Vec<_>>())?;
    let still: Vec<&str> =
        missing.iter().filter(|need| !is_there(need.sign)).map(|need| need.package).collect();
    if !still.is_empty() {
        bail!("installed {}, but what they should bring is not there", still.join(", "));
    }
    Ok(())
}

/// What checks dependencies; this version is known to build with the toolchain that the project asks for.
const DEPENDENCY_CHECKER: &str = "cargo-deny@0.22.2";

/// Installs cargo-deny from the registry of crates if it is missing. Unoptimised: it is built in a third of the time, and runs
/// for seconds.
pub fn dependency_checker() -> Result<()> {
    if process::succeeds(cargo().args(["deny", "--version"])) {
        return Ok(());
    }
    let words = ["install", "--quiet", "--locked", "--debug", DEPENDENCY_CHECKER];
    process::run(cargo().args(words)).context("install what checks dependencies")
}

/// Installs these packages without starting what they bring.
pub fn install(packages: &[&str]) -> Result<()> {
    if !process::is_installed("apt-get") {
        bail!("there is no apt-get: install by hand what matches {}", packages.join(", "));
    }
    if !is_root()? {
        bail!("installing needs root: run  apt-get install {}", packages.join(" "));
    }
    let _kept = policy::keep_services_stopped()?;
    apt::install(packages)?;
    policy::keep_services_stopped_at_boot(packages);
    Ok(())
}

/// Whether this process has the rights of root.
pub fn is_root() -> Result<bool> {
    use std::os::unix::fs::MetadataExt;
    let ours = std::fs::metadata("/proc/self").context("look at /proc/self")?;
    Ok(ours.uid() == 0)
}

fn is_there(sign: Sign) -> bool {
    match sign {
        Sign::Program(name) => process::is_installed(name),
        Sign::Library(name) => {
            process::succeeds(std::process::Command::new("pkg-config").args(["--exists", name]))
        }
        Sign::File(path) => std::path::Path::new(path).exists(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_there_is_found_without_the_package_manager() {
        assert!(is_there(Sign::Program("sh")));
        assert!(!is_there(Sign::Program("no-such-program")));
        assert!(is_there(Sign::File("/proc/self")));
        assert!(!is_there(Sign::Library("no-such-library")));
    }
}
