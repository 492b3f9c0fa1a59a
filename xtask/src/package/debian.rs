//! The Debian package: the installation tree under `/usr`, plus maintainer scripts that start and restart the daemon.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::tree::{INSTALLER, InstallTree, UNIT_PATH};
use crate::{process, workspace};

/// Maintainer scripts run by dpkg.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Builds the package from a copy of `tree`.
pub fn build(tree: &InstallTree, output: &Path, version: &str, compression: u8) -> Result<PathBuf> {
    let root = output.join("debian");
    if root.exists() {
        fs::remove_dir_all(&root)?;
    }
    fs::create_dir_all(root.join("DEBIAN"))?;
    let usr = root.join("usr");
    process::capture(Command::new("cp").arg("--archive").args([&tree.root, &usr]))?;
    fs::remove_file(usr.join(INSTALLER))?;
    // Packaged binaries are in `/usr/bin`; manual installations use `/usr/local/bin`.
    let unit = fs::read_to_string(usr.join(UNIT_PATH))?.replace("/usr/local/bin/", "/usr/bin/");
    fs::write(usr.join(UNIT_PATH), unit)?;

    let architecture = process::capture(Command::new("dpkg").arg("--print-architecture"))?;
    let architecture = architecture.trim();
    let glibc = required_glibc(&usr.join("bin"))?;
    fs::write(root.join("DEBIAN/control"), control_file(version, architecture, &glibc))?;
    for name in SCRIPTS {
        let to = root.join("DEBIAN").join(name);
        fs::copy(workspace::root().join("deploy/debian").join(name), &to)?;
        fs::set_permissions(&to, fs::Permissions::from_mode(0o755))?;
    }
    fs::copy(workspace::root().join("deploy/debian/triggers"), root.join("DEBIAN/triggers"))?;
    let package = output.join(format!("swarmd_{version}_{architecture}.deb"));
    // Every dpkg supports gzip.
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(["--build", "--root-owner-group", "-Zgzip", &format!("-z{compression}")]);
    dpkg.args([&root, &package]);
    process::capture(&mut dpkg)?;
    fs::remove_dir_all(&root)?;
    Ok(package)
}

fn control_file(version: &str, architecture: &str, glibc: &str) -> String {
    format!(
        "Package: swarmd
Version: {version}
Architecture: {architecture}
Maintainer: The swarm authors <swarm@localhost>
Section: admin
Priority: optional
Depends: libc6 (>= {glibc}), libgcc-s1, libseccomp2
Description: Docker Swarm-compatible container orchestrator
 swarmd runs on every cluster host, and swarmctl is its CLI. It supports the commands and Compose
 files of Docker Swarm, and requires no separate container engine.
"
    )
}

/// Returns the minimum glibc version that the binaries require.
fn required_glibc(bin_dir: &Path) -> Result<String> {
    let mut versions = Vec::new();
    for binary in workspace::metadata()?.binaries {
        let symbols =
            process::capture(Command::new("objdump").arg("-T").arg(bin_dir.join(binary)))?;
        versions.extend(glibc_versions(&symbols));
    }
    let newest = versions.into_iter().max().context("binaries reference no glibc symbols")?;
    Ok(newest.iter().map(u32::to_string).collect::<Vec<_>>().join("."))
}

/// Extracts versions from symbol annotations such as `(GLIBC_2.34)`.
fn glibc_versions(symbols: &str) -> impl Iterator<Item = Vec<u32>> {
    let suffixes = symbols.split("GLIBC_").skip(1);
    suffixes.filter_map(|rest| {
        let version = rest.split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
        version.split('.').map(|part| part.parse().ok()).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_glibc_versions_numerically() {
        let symbols = "x (GLIBC_2.9) memcpy\ny (GLIBC_2.34) stat\nz (GLIBC_PRIVATE) _dl\n";
        assert_eq!(glibc_versions(symbols).max(), Some(vec![2, 34]));
    }
}
