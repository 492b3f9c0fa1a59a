//! The container image: the installation tree and Debian's packages, in an archive for `docker
//! load`. It needs no base image, registry or container engine. `deploy/image` has its scripts.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::options::Options;
use super::tree::InstallTree;
use crate::setup::foreign::ForeignPackages;
use crate::{process, workspace};

/// The packages in the image, without their dependencies.
const PACKAGES: &[&str] = &[
    // The libraries of the daemon, and the programs that it runs.
    "ca-certificates",
    "git",
    "libgcc-s1",
    "libseccomp2",
    "openssh-client",
    "procps",
    // The scripts of the entrypoint and of a lab, which uses dpkg's `start-stop-daemon`.
    "base-files",
    "coreutils",
    "dash",
    "dpkg",
    "grep",
    "mount",
    "sed",
    "tini",
    // Tools for `lab exec`.
    "busybox",
    "iproute2",
];

/// Builds the archive, with the current packages of this machine's distribution.
pub fn build(tree: &InstallTree, output: &Path, options: &Options) -> Result<PathBuf> {
    let root = tree.create_system_root("image-root")?;
    let packages = root.with_file_name("image-packages");
    let uncompressed = root.with_file_name("image.tar");
    let architecture = tree.architecture.debian_name();

    fs::create_dir(&packages)?;
    ForeignPackages::fetch_lists(architecture)?.download_with_dependencies(PACKAGES, &packages)?;

    let mut script = Command::new("sh");
    script.arg(workspace::root().join("deploy/image/build.sh"));
    script.args([&root, &packages, &uncompressed]).args([architecture, &options.version]);
    // The default directory may be in memory.
    process::capture(script.env("TMPDIR", &packages))?;

    let name = format!("swarmd-image-{}-{}.tar.gz", options.version, tree.architecture);
    let archive = output.join(name);
    let file = File::create(&archive)
        .with_context(|| format!("failed to create {}", archive.display()))?;

    let mut gzip = Command::new("gzip");
    // gzip has no level 0.
    gzip.args(["--stdout", "--no-name", &format!("-{}", options.compression.max(1))]);
    process::capture(gzip.arg(&uncompressed).stdout(file))?;
    Ok(archive)
}
