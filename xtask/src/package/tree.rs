//! Installation tree, laid out as under a prefix such as `/usr/local`: stripped binaries, restic,
//! the systemd units, man pages, shell completions, licenses, the trusted keys and the install script.
//! Debug symbols are written to a sibling directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::dependencies::{self, NOTICES_FILE};
use super::options::{Format, Options};
use super::{Binaries, manual};
use crate::architecture::Architecture;
use crate::setup::restic;
use crate::{process, workspace};

/// Script that the installers copy to `bin/docker` if the host has no Docker CLI.
const DOCKER_STUB_PATH: &str = "share/swarm/docker-stub";
/// Definitions of the cluster ports: the file in `deploy/firewall` and `share/swarm`, and where the
/// firewall reads it.
const FIREWALL_FILES: [(&str, &str); 2] = [
    ("ufw-profile", UFW_PROFILE_PATH),
    ("firewalld-service.xml", "usr/lib/firewalld/services/swarmd.xml"),
];
/// Path of the ufw application profile, relative to the root directory.
pub const UFW_PROFILE_PATH: &str = "etc/ufw/applications.d/swarmd";
/// The keys with which a node verifies later releases. `crates/support/release` reads this path.
pub const RELEASE_KEYS_PATH: &str = "share/swarm/release-keys.pem";
/// Directory of the systemd units, relative to the prefix.
const UNIT_DIR: &str = "lib/systemd/system";
/// Script that installs the tree. The script itself is not installed.
const INSTALLER: &str = "install.sh";

/// Directory with the files to install.
#[derive(Debug)]
pub struct InstallTree {
    pub architecture: Architecture,
    pub root: PathBuf,
    /// Directory of the debug symbols. It exists only if the tar format is selected.
    pub symbols: PathBuf,
}

impl InstallTree {
    /// Creates the tree in the directory `staging`.
    pub fn create(binaries: &Binaries, staging: &Path, options: &Options) -> Result<InstallTree> {
        let architecture = binaries.architecture;
        let name = format!("swarm-{}-{architecture}", options.version);
        let symbols = staging.join(format!("{name}-debug"));
        let tree = InstallTree { architecture, root: staging.join(name), symbols };

        for binary in workspace::metadata()?.binaries {
            tree.add_binary(&binaries.dir, &binary, options.formats.contains(&Format::Tar))?;
        }
        tree.copy(&restic::fetch(architecture)?, &format!("bin/{}", restic::PROGRAM))?;

        let generated = staging.join("manual");
        if binaries.manual.is_none() {
            manual::generate(&binaries.dir.join("swarmctl"), &generated)?;
        }
        for (file, path) in manual::list(binaries.manual.as_ref().unwrap_or(&generated))? {
            tree.copy(&file, &path)?;
        }

        let deploy = workspace::root().join("deploy");
        for unit in fs::read_dir(deploy.join("systemd"))? {
            let unit = unit?;
            tree.copy(&unit.path(), &format!("{UNIT_DIR}/{}", unit.file_name().display()))?;
        }
        tree.copy(&deploy.join("docker-stub"), DOCKER_STUB_PATH)?;
        for (name, _) in FIREWALL_FILES {
            tree.copy(&deploy.join("firewall").join(name), &format!("share/swarm/{name}"))?;
        }
        tree.copy(&deploy.join(INSTALLER), INSTALLER)?;
        tree.copy(&workspace::root().join("LICENSE"), "share/doc/swarm/LICENSE")?;
        let notices = dependencies::notices(&dependencies::list()?)?;
        fs::write(tree.prepare_path(&format!("share/doc/swarm/{NOTICES_FILE}"))?, notices)?;
        if let Some(keys) = &options.keys {
            fs::write(tree.prepare_path(RELEASE_KEYS_PATH)?, keys.public_pem())?;
            fs::write(tree.prepare_path(super::KEYRING_PATH)?, keys.openpgp_keyring()?)?;
        }

        // File modes must not depend on the caller's umask.
        process::capture(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(&tree.root))?;
        Ok(tree)
    }

    /// Creates a sibling directory that has the files under `usr`, as a package manager installs
    /// them.
    pub fn create_system_root(&self, name: &str) -> Result<PathBuf> {
        let root = self.root.with_file_name(name);
        let usr = root.join("usr");
        process::capture(Command::new("mkdir").args(["-m", "0755"]).arg(&root))?;
        process::capture(Command::new("cp").args(["-a", "--link"]).args([&self.root, &usr]))?;
        fs::remove_file(usr.join(INSTALLER))?;

        for (name, path) in FIREWALL_FILES {
            let paths = [usr.join("share/swarm").join(name), root.join(path)];
            process::capture(Command::new("install").args(["-D", "-m", "0644"]).args(paths))?;
        }

        // The units name the prefix of the tar archive, but packages install to `/usr`.
        for unit in fs::read_dir(usr.join(UNIT_DIR))? {
            // sed replaces the hard link, so the file in the tree is not modified.
            let mut sed = Command::new("sed");
            process::capture(sed.args(["-i", "s|/usr/local/bin/|/usr/bin/|g"]).arg(unit?.path()))?;
        }
        Ok(root)
    }

    /// Adds a stripped binary, and optionally saves its debug symbols.
    fn add_binary(&self, bin_dir: &Path, name: &str, save_symbols: bool) -> Result<()> {
        let built = bin_dir.join(name);
        if !built.is_file() {
            bail!("{} not found: omit --bin-dir to build it", built.display());
        }

        let installed = self.prepare_path(&format!("bin/{name}"))?;
        let mut strip = self.architecture.tool("objcopy");
        if save_symbols {
            fs::create_dir_all(&self.symbols)?;
            let debug = self.symbols.join(format!("{name}.debug"));
            let mut extract = self.architecture.tool("objcopy");
            process::capture(extract.arg("--only-keep-debug").args([&built, &debug]))?;
            // The link lets a debugger find the symbols of the stripped binary.
            strip.arg(format!("--add-gnu-debuglink={}", debug.display()));
        }
        super::strip(strip, &built, &installed)
    }

    fn copy(&self, from: &Path, to: &str) -> Result<()> {
        let to = self.prepare_path(to)?;
        fs::copy(from, to).with_context(|| format!("failed to copy {}", from.display())).map(drop)
    }

    /// Returns a path in the tree and creates its parent directories.
    fn prepare_path(&self, path: &str) -> Result<PathBuf> {
        let path = self.root.join(path);
        fs::create_dir_all(path.parent().unwrap_or(&self.root))?;
        Ok(path)
    }
}
