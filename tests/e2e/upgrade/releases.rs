//! Signed releases for tests. Their archives have the real install script, but `bin/swarmd` is a
//! wrapper for a binary outside the archive, because debug binaries are too large to hash and copy.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use support::{Outcome, StampedBinaries, binary, workspace};
use swarm_api::cluster::version::{self, MinorVersion};
use swarm_release::testing::TemporaryKey;
use swarm_release::{Format, INSTALLED_KEYS_PATH};
use tempfile::TempDir;

const ARCHIVE: &str = "swarm.tar";
/// Drops the packets of the tunnels, as a release with an incompatible data plane would.
const BREAK_TRAFFIC: &str = "nft 'add table inet broken; \
    add chain inet broken input { type filter hook input priority 0; }; \
    add rule inet broken input meta l4proto udp drop'";
const REPAIR_TRAFFIC: &str = "nft delete table inet broken 2>/dev/null";

/// A directory of releases, which has that of the old version from the start.
pub struct Releases {
    pub old_version: String,
    pub new_version: String,
    dir: TempDir,
    key: TemporaryKey,
    new_binaries: StampedBinaries,
}

impl Releases {
    /// Uses the binaries under test as the old version, and a copy as the next minor version.
    pub fn new() -> Self {
        let next = format!("{}.0", MinorVersion::of_binary().next());
        Self::between(&binary("swarmd"), version::binary(), next)
    }

    /// Uses the binaries in `old_dir` as the old version, and those under test as the new one.
    pub fn after(old_dir: &Path) -> Self {
        let old_daemon = old_dir.join("swarmd");
        let output = Outcome::run(Command::new(&old_daemon).arg("--version")).ok();
        let old_version = output.strip_prefix("swarmd ").unwrap();
        Self::between(&old_daemon, old_version, version::binary().to_owned())
    }

    fn between(old_daemon: &Path, old_version: &str, new_version: String) -> Self {
        let releases = Self {
            old_version: old_version.to_owned(),
            new_binaries: StampedBinaries::new(&new_version),
            new_version,
            dir: tempfile::tempdir().unwrap(),
            key: TemporaryKey::generate(),
        };

        let old = &releases.old_version;
        let script = format!("{REPAIR_TRAFFIC}\n{}", exec(old_daemon));
        releases.write(old, old, &script, &releases.key);
        releases
    }

    pub fn old_archive(&self) -> PathBuf {
        self.dir.path().join(&self.old_version).join(ARCHIVE)
    }

    /// Gives the new version its own file of a helper program, as a real package does. The daemon
    /// then replaces the running process.
    pub fn replace_helper(&self, name: &str) {
        let path = self.new_binaries.path(name);
        fs::remove_file(&path).unwrap();
        Outcome::run(Command::new("cp").arg(binary(name)).arg(path)).ok();
    }

    /// Makes a helper program of the new version exit at startup.
    pub fn break_helper(&self, name: &str) {
        let path = self.new_binaries.path(name);
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink("/bin/false", path).unwrap();
    }

    /// Returns whether a process runs the file that [`Self::replace_helper`] has created.
    pub fn is_new_helper_running(&self, name: &str) -> bool {
        let identity = |path: PathBuf| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        let expected = identity(self.new_binaries.path(name));

        let mut processes = fs::read_dir("/proc").unwrap().flatten();
        processes.any(|process| identity(process.path().join("exe")) == expected)
    }

    pub fn working(&self) -> PathBuf {
        self.write("working", &self.new_version, &self.exec_new(), &self.key)
    }

    /// Returns a release whose daemon does not start on a host for as long as the directory `holds`
    /// has a file with the name of that host.
    pub fn slow(&self, holds: &Path) -> PathBuf {
        let wait = format!("while [ -e '{}'/$HOSTNAME ]; do sleep 0.2; done", holds.display());
        self.write("slow", &self.new_version, &format!("{wait}\n{}", self.exec_new()), &self.key)
    }

    /// Returns a release with the signature of a key that no node trusts.
    pub fn forged(&self) -> PathBuf {
        self.write("forged", &self.new_version, &self.exec_new(), &TemporaryKey::generate())
    }

    pub fn crashing(&self) -> PathBuf {
        self.write("crashing", &self.new_version, "exit 101", &self.key)
    }

    /// Returns a release with which a node is ready, but exchanges no container traffic.
    pub fn isolating(&self) -> PathBuf {
        let script = format!("{BREAK_TRAFFIC}\n{}", self.exec_new());
        self.write("isolating", &self.new_version, &script, &self.key)
    }

    /// Returns a release that is two minor versions ahead.
    pub fn skipping(&self) -> PathBuf {
        let version = format!("{}.0", MinorVersion::of_binary().next().next());
        self.write("skipping", &version, "exit 101", &self.key)
    }

    fn exec_new(&self) -> String {
        exec(&self.new_binaries.dir().join("swarmd"))
    }

    /// Creates the release directory `name`, in which the daemon is `script`.
    fn write(&self, name: &str, version: &str, script: &str, signer: &TemporaryKey) -> PathBuf {
        let dir = self.dir.path().join(name);
        let tree = dir.join("swarm");
        for subdirectory in ["bin", "share/swarm", "lib/systemd/system"] {
            fs::create_dir_all(tree.join(subdirectory)).unwrap();
        }

        let deployed = [
            ("install.sh", "install.sh"),
            ("docker-stub", "share/swarm/docker-stub"),
            ("systemd/swarmd.service", "lib/systemd/system/swarmd.service"),
        ];
        for (from, to) in deployed {
            fs::copy(workspace().join("deploy").join(from), tree.join(to)).unwrap();
        }
        fs::write(tree.join(INSTALLED_KEYS_PATH), self.key.public_pem()).unwrap();

        let daemon = tree.join("bin/swarmd");
        fs::write(&daemon, format!("#!/bin/bash\n{script}\n")).unwrap();
        fs::set_permissions(&daemon, Permissions::from_mode(0o755)).unwrap();

        Outcome::run(Command::new("tar").args(["-cf", ARCHIVE, "swarm"]).current_dir(&dir)).ok();
        signer.sign_directory(&dir, version, &self.old_version, &[(ARCHIVE, Format::Tar)]).unwrap();
        dir
    }
}

/// Returns a line that runs `program` under the name of the wrapper, which identifies the
/// installation.
fn exec(program: &Path) -> String {
    format!("exec -a \"$0\" '{}' \"$@\"", program.display())
}
