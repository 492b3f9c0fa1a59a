//! A download site on the external server, with four signed releases of the binaries under test.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::architecture::Architecture;
use crate::package::{KEYRING_FILE, KEYRING_PATH, keys};
use crate::release::{self, next_version};
use crate::vm::hosts::cluster::Cluster;
use crate::vm::hosts::server::Server;

const URL: &str = "http://198.51.100.1";

pub struct Site {
    root: PathBuf,
    /// The version of the binaries under test.
    pub old_version: String,
    /// The next patch release.
    pub patch_version: String,
    /// The next minor version.
    pub new_version: String,
    /// A patch release of the new version, whose daemon exits at startup.
    pub crashing_version: String,
}

impl Site {
    /// Builds the releases with temporary keys, as `cargo xtask release` does.
    pub fn publish(cluster: &Cluster, new_bin_dir: &Path) -> Result<Self> {
        let site = Self {
            root: cluster.network.directory.join("www"),
            old_version: env!("CARGO_PKG_VERSION").to_owned(),
            patch_version: next_version::patch_number()?,
            new_version: next_version::number(0)?,
            crashing_version: next_version::number(1)?,
        };

        let scratch = cluster.network.directory.join("release");
        keys::generate(&scratch)?;
        let keys = scratch.join("keys.pem");
        let swarmctl = cluster.bin_dir.join("swarmctl");
        let bin_dir =
            release::collect(Architecture::host()?, &cluster.bin_dir, &swarmctl, &scratch)?;
        site.add_release(&site.old_version, &bin_dir, &keys)?;

        let bin_dir = release::collect(Architecture::host()?, new_bin_dir, &swarmctl, &scratch)?;
        next_version::stamp(&bin_dir, &site.patch_version)?;
        site.add_release(&site.patch_version, &bin_dir, &keys)?;

        let bin_dir = release::collect(Architecture::host()?, new_bin_dir, &swarmctl, &scratch)?;
        next_version::stamp(&bin_dir, &site.new_version)?;
        site.add_release(&site.new_version, &bin_dir, &keys)?;

        fs::remove_file(bin_dir.join("swarmd"))?;
        fs::copy("/bin/false", bin_dir.join("swarmd"))?;
        site.add_release(&site.crashing_version, &bin_dir, &keys)?;

        fs::remove_dir_all(scratch)?;
        Ok(site)
    }

    pub fn release_dir(&self, version: &str) -> PathBuf {
        self.root.join("releases").join(version)
    }

    /// Follows the installation guide, including its advice to hold the package.
    pub fn install_old(&self, server: &Server) -> Result<()> {
        // Debian's own mirror is unreachable from the private network.
        let script = format!(
            "rm -f /etc/apt/sources.list
            busybox wget -qO /usr/{KEYRING_PATH} {URL}/{KEYRING_FILE}
            busybox wget -qO /etc/apt/sources.list.d/swarm.sources {URL}/swarm.sources
            apt-get update --error-on=any
            apt-get install --yes swarmd={}
            apt-mark hold swarmd
            systemctl is-active swarmd",
            self.old_version
        );
        server.run(&script).map(drop)
    }

    fn add_release(&self, version: &str, bin_dir: &Path, keys: &Path) -> Result<()> {
        let flags =
            ["--version", version, "--site-url", URL, "--format", "deb", "--compression", "1"];
        let mut args = flags.map(str::to_owned).to_vec();
        for (flag, path) in [("--bin-dir", bin_dir), ("--keys", keys), ("--output", &self.root)] {
            args.extend([flag.to_owned(), path.display().to_string()]);
        }
        release::run(&args)
    }
}
