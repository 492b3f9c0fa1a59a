//! The Debian package: the installation tree under `/usr`, plus maintainer scripts that start and
//! restart the daemon.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::glibc;
use super::options::Options;
use super::tree::{InstallTree, UFW_PROFILE_PATH};
use crate::{process, workspace};

/// Maintainer scripts run by dpkg.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Builds the package.
pub fn build(tree: &InstallTree, output: &Path, options: &Options) -> Result<PathBuf> {
    let root = tree.create_system_root("debian-root")?;
    fs::create_dir_all(root.join("DEBIAN"))?;

    let architecture = tree.architecture.debian_name();
    let glibc = glibc::required(tree.architecture, &tree.root.join("bin"))?;
    let control = control_file(options, architecture, glibc);
    fs::write(root.join("DEBIAN/control"), control)?;
    // dpkg preserves local changes to a conffile during an upgrade.
    fs::write(root.join("DEBIAN/conffiles"), format!("/{UFW_PROFILE_PATH}\n"))?;

    for name in SCRIPTS {
        let to = root.join("DEBIAN").join(name);
        fs::copy(workspace::root().join("deploy/debian").join(name), &to)?;
        fs::set_permissions(&to, fs::Permissions::from_mode(0o755))?;
    }
    fs::copy(workspace::root().join("deploy/debian/triggers"), root.join("DEBIAN/triggers"))?;

    let package = output.join(format!("swarmd_{}_{architecture}.deb", options.version));
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(["--build", "--root-owner-group"]);
    // zstd unpacks several times faster than gzip. Debian 12 and Ubuntu 22.04 support it.
    match options.compression {
        0 => dpkg.arg("-Znone"),
        level => dpkg.args(["-Zzstd", &format!("-z{level}")]),
    };
    dpkg.args([&root, &package]);
    process::capture(&mut dpkg)?;
    Ok(package)
}

fn control_file(options: &Options, architecture: &str, glibc: glibc::Version) -> String {
    let version = options.package_version();
    let maintainer = &options.maintainer;
    format!(
        "Package: swarmd
Version: {version}
Architecture: {architecture}
Maintainer: {maintainer}
Section: admin
Priority: optional
Depends: libc6 (>= {glibc}), libgcc-s1, libseccomp2
Recommends: apparmor, ca-certificates, git, openssh-client
Description: Docker Swarm-compatible container orchestrator
 swarmd runs on every cluster host, and swarmctl is its CLI. It supports the commands and Compose
 files of Docker Swarm, and requires no separate container engine.
"
    )
}
