//! The files of upgrades on a node, in a directory that only root can access:
//!
//! | Path | Content | Writer |
//! |---|---|---|
//! | `releases/VERSION/` | The manifest, its signature and this node's package | Daemon |
//! | `predecessor` | The version from which the node was last upgraded | Daemon |
//! | `swarmd-installer` | The binary of the daemon that started the job | Daemon |
//! | `job` | An `InstallJob` | Daemon, and then only the installer |
//! | `verdict` | An `InstallVerdict` | Daemon |
//! | `unpacked/` | Extracted archives | Installer |
//! | `lock` | Locked while the installer runs | |
//!
//! Two versions share these files, so their names and formats must remain compatible.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use prost::Message;
use swarm_release::{Artifact, MANIFEST_FILE, SIGNATURE_FILE, SignedManifest, Version};
use swarm_rpc::{InstallJob, InstallPhase, InstallVerdict};

use super::NodeError;

const RUNNING_BINARY: &str = "/proc/self/exe";

/// Returns whether the installer has nothing left to do for `job`.
pub(super) fn is_finished(job: &InstallJob) -> bool {
    use InstallPhase::{Installed, RollbackFailed, RolledBack};
    matches!(job.phase(), Installed | RolledBack | RollbackFailed)
}

#[derive(Debug, Clone)]
pub(super) struct Store {
    pub dir: PathBuf,
}

impl Store {
    pub fn release_dir(&self, version: &Version) -> PathBuf {
        self.dir.join("releases").join(version.to_string())
    }

    pub fn unpack_dir(&self) -> PathBuf {
        self.dir.join("unpacked")
    }

    pub fn installer_path(&self) -> PathBuf {
        self.dir.join("swarmd-installer")
    }

    /// Returns whether exactly this release is stored, with an intact `package`.
    pub fn contains(&self, signed: &SignedManifest, version: &Version, package: &Artifact) -> bool {
        let dir = self.release_dir(version);
        SignedManifest::read(&dir).is_ok_and(|stored| stored == *signed)
            && package.verify_file(&dir.join(&package.name)).is_ok()
    }

    /// Creates an empty file for a package, in place of anything that is stored for `version`.
    pub fn begin_release(&self, version: &Version, package: &Artifact) -> Result<File, NodeError> {
        let dir = self.release_dir(version);
        swarm_disk::remove_tree(&dir).map_err(NodeError::io("remove", &dir))?;
        fs::create_dir_all(&dir).map_err(NodeError::io("create", &dir))?;

        let path = dir.join(&package.name);
        File::create(&path).map_err(NodeError::io("create", &path))
    }

    /// Verifies the package that was written to `file`, and completes the release. It is incomplete
    /// without its manifest, which is therefore written last.
    pub fn commit_release(
        &self,
        signed: &SignedManifest,
        version: &Version,
        package: &Artifact,
        file: &File,
    ) -> Result<(), NodeError> {
        let dir = self.release_dir(version);
        let path = dir.join(&package.name);
        package.verify_file(&path)?;
        file.sync_all().map_err(NodeError::io("sync", &path))?;

        write(&dir.join(SIGNATURE_FILE), &signed.signature)?;
        write(&dir.join(MANIFEST_FILE), &signed.json)?;

        // The fallback must survive a power failure, and so must the directories above it.
        for parent in dir.ancestors().skip(1).take(3) {
            File::open(parent).and_then(|d| d.sync_all()).map_err(NodeError::io("sync", parent))?;
        }
        Ok(())
    }

    /// Removes all releases except the `running` one and its predecessor.
    pub fn remove_unused_releases(&self, running: &Version) -> Result<(), NodeError> {
        let kept = [Some(running.clone()), self.predecessor()];
        let kept: Vec<PathBuf> = kept.iter().flatten().map(|v| self.release_dir(v)).collect();

        let Ok(entries) = fs::read_dir(self.dir.join("releases")) else { return Ok(()) };
        for path in entries.flatten().map(|entry| entry.path()).filter(|path| !kept.contains(path))
        {
            swarm_disk::remove_tree(&path).map_err(NodeError::io("remove", &path))?;
        }
        Ok(())
    }

    pub fn predecessor(&self) -> Option<Version> {
        fs::read_to_string(self.dir.join("predecessor")).ok()?.parse().ok()
    }

    pub fn save_predecessor(&self, version: &Version) -> Result<(), NodeError> {
        write(&self.dir.join("predecessor"), version.to_string().as_bytes())
    }

    /// Keeps the binary of this process as the installer.
    pub fn save_installer(&self) -> Result<(), NodeError> {
        let path = self.installer_path();
        let _ = fs::remove_file(&path);

        // Installations replace files instead of overwriting them, so a link is as good as a copy.
        let is_linked = fs::read_link(RUNNING_BINARY).and_then(|exe| fs::hard_link(exe, &path));
        if is_linked.is_ok() {
            return Ok(());
        }

        let copy = |file: &mut File| io::copy(&mut File::open(RUNNING_BINARY)?, file).map(drop);
        let written = swarm_disk::write_atomic_with(&path, 0o700, copy);
        written.map(drop).map_err(NodeError::io("write", &path))
    }

    pub fn job(&self) -> Result<Option<InstallJob>, NodeError> {
        read(&self.dir.join("job"))
    }

    pub fn save_job(&self, job: &InstallJob) -> Result<(), NodeError> {
        write(&self.dir.join("job"), &job.encode_to_vec())
    }

    pub fn verdict(&self) -> Result<Option<InstallVerdict>, NodeError> {
        read(&self.dir.join("verdict"))
    }

    pub fn save_verdict(&self, verdict: &InstallVerdict) -> Result<(), NodeError> {
        write(&self.dir.join("verdict"), &verdict.encode_to_vec())
    }

    /// Blocks until no other installer runs. The lock lasts until the file is closed.
    pub fn lock(&self) -> Result<File, NodeError> {
        let path = self.dir.join("lock");
        let file = File::create(&path).map_err(NodeError::io("create", &path))?;
        file.lock().map_err(NodeError::io("lock", &path))?;
        Ok(file)
    }

    pub fn is_installer_running(&self) -> bool {
        File::open(self.dir.join("lock")).is_ok_and(|file| file.try_lock().is_err())
    }
}

fn read<T: Message + Default>(path: &Path) -> Result<Option<T>, NodeError> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(NodeError::io("read", path))?,
    };
    let message = T::decode(bytes.as_slice()).map_err(io::Error::other);
    message.map(Some).map_err(NodeError::io("decode", path))
}

fn write(path: &Path, content: &[u8]) -> Result<(), NodeError> {
    swarm_disk::write_atomic(path, 0o600, content).map(drop).map_err(NodeError::io("write", path))
}
