//! The RPM package: the installation tree under `/usr`, plus the scriptlets in
//! `deploy/rpm/swarmd.spec`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::options::Options;
use super::tree::InstallTree;
use crate::{process, workspace};

/// Builds the package. `rpmbuild` derives its dependencies from the binaries.
pub fn build(tree: &InstallTree, output: &Path, options: &Options) -> Result<PathBuf> {
    let root = tree.create_system_root("rpm-root")?;
    let name = format!("swarmd-{}-1.{}.rpm", options.version, tree.architecture);
    // RPM's notation for the payload: `w`, the level, and the I/O type. `ufdio` is uncompressed.
    let payload = match options.compression {
        0 => "w.ufdio".to_owned(),
        level => format!("w{level}.gzdio"),
    };

    let mut rpmbuild = Command::new("rpmbuild");
    rpmbuild.args(["-bb", "--quiet", "--target", &format!("{}-linux", tree.architecture)]);
    for definition in [
        format!("_topdir {}", root.with_file_name("rpm").display()),
        format!("_rpmdir {}", output.display()),
        format!("_rpmfilename {name}"),
        format!("_binary_payload {payload}"),
        format!("swarm_version {}", options.package_version()),
        format!("packager {}", options.maintainer.replace('%', "%%")),
        format!("swarm_signed {}", u8::from(options.keys.is_some())),
        format!("swarm_root {}", root.display()),
    ] {
        rpmbuild.arg("--define").arg(definition);
    }

    process::capture(rpmbuild.arg(workspace::root().join("deploy/rpm/swarmd.spec")))?;
    let package = output.join(name);
    fs::metadata(&package).context("rpmbuild did not create the package")?;
    if let Some(keys) = &options.keys {
        keys.sign_rpm(&package)?;
    }
    Ok(package)
}
