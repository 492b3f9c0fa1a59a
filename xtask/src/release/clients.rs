//! The archives of `swarmctl` for macOS and Windows.
//!
//! They have the layout of an installation, so that `node add` finds the keys with which it verifies
//! a release.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::{Profile, link_or_copy, toolchain};
use crate::client_platform::ClientPlatform;
use crate::package::archive;
use crate::package::dependencies::NOTICES_FILE;
use crate::package::manifest::Artifact;
use crate::package::options::Options;
use crate::package::tree::RELEASE_KEYS_PATH;
use crate::{setup, workspace};

const DOC_DIR: &str = "share/doc/swarm";
/// Debian's notices for the runtime library that MinGW links statically.
const MINGW_COPYRIGHT: &str = "/usr/share/doc/mingw-w64-common/copyright";
/// Name of those notices in the output of [`compile`] and in the archive.
const MINGW_NOTICES_FILE: &str = "MINGW-LICENSES.txt";

/// Builds the clients in a subdirectory of `output`, and returns it. It has a directory for each
/// platform.
pub fn compile(profile: Profile, output: &Path) -> Result<PathBuf> {
    setup::run(setup::Purpose::Build)?;
    let dir = output.join("clients");
    workspace::create_empty_dir(&dir)?;

    for platform in ClientPlatform::ALL {
        let built = toolchain::build_client(platform, profile)?;
        let platform_dir = dir.join(platform.name());
        fs::create_dir(&platform_dir)?;
        link_or_copy(&built, &platform_dir.join(platform.binary_name()))?;
    }

    link_or_copy(Path::new(MINGW_COPYRIGHT), &dir.join(MINGW_NOTICES_FILE))?;
    Ok(dir)
}

/// Archives the output of [`compile`] in `output`, which must contain [`NOTICES_FILE`]. `staging` is
/// a directory for temporary files.
pub fn package(
    dir: &Path,
    staging: &Path,
    output: &Path,
    options: &Options,
) -> Result<Vec<Artifact>> {
    let mut artifacts = Vec::new();
    for platform in ClientPlatform::ALL {
        let root = staging.join(format!("swarmctl-{}-{}", options.version, platform.name()));
        let docs = root.join(DOC_DIR);

        let name = platform.binary_name();
        install(&dir.join(platform.name()).join(name), &root.join("bin").join(name), 0o755)?;
        install(&workspace::root().join("LICENSE"), &docs.join("LICENSE"), 0o644)?;
        install(&output.join(NOTICES_FILE), &docs.join(NOTICES_FILE), 0o644)?;
        if platform == ClientPlatform::Windows {
            install(&dir.join(MINGW_NOTICES_FILE), &docs.join(MINGW_NOTICES_FILE), 0o644)?;
        }
        if let Some(keys) = &options.keys {
            let path = root.join(RELEASE_KEYS_PATH);
            create_parent(&path)?;
            fs::write(path, keys.public_pem())?;
        }

        let path = archive::build(&root, output, options)?;
        artifacts.push(Artifact { path, architecture: None, format: "client-archive" });
    }
    Ok(artifacts)
}

/// Copies a regular file. The machine that compiled it is not trusted, and a symlink could publish
/// the signing keys.
fn install(from: &Path, to: &Path, mode: u32) -> Result<()> {
    let metadata =
        from.symlink_metadata().with_context(|| format!("failed to read {}", from.display()))?;
    ensure!(metadata.is_file(), "{} is not a regular file", from.display());

    create_parent(to)?;
    fs::copy(from, to).with_context(|| format!("failed to copy {}", from.display()))?;
    Ok(fs::set_permissions(to, fs::Permissions::from_mode(mode))?)
}

fn create_parent(path: &Path) -> Result<()> {
    Ok(fs::create_dir_all(path.parent().context("a path has no parent")?)?)
}
