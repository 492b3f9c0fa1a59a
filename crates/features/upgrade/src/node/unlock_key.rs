//! Passes the unlock key of a manager with autolock to the daemons that the installer starts.
//!
//! The key is in a file that only root can read, from the start of a job until its end. The file is
//! on a tmpfs, so a stolen disk does not have it, and a manager that reboots is locked as usual.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FsWord, statfs};

use super::NodeError;

const FILE: &str = "upgrade-unlock-key";
/// See `statfs(2)`.
const TMPFS_MAGIC: FsWord = 0x0102_1994;

/// Returns the unlock key that the previous daemon has left in `run_dir`, if any. Blocks.
pub fn inherited_unlock_key(run_dir: &Path) -> Option<String> {
    fs::read_to_string(run_dir.join(FILE)).ok()
}

/// The source of the unlock key, and the place at which the next daemon expects it.
pub struct UnlockKeyHandover {
    /// The daemon's runtime directory.
    pub run_dir: PathBuf,
    /// Returns the key that this node's files need, or `None` without autolock.
    pub current_key: Box<dyn Fn() -> Option<String> + Send + Sync>,
}

impl UnlockKeyHandover {
    /// Fails if the node has an unlock key that would be written to a disk.
    pub(super) fn check(&self) -> Result<(), NodeError> {
        let is_in_memory = statfs(&self.run_dir).is_ok_and(|stats| stats.f_type == TMPFS_MAGIC);
        if !is_in_memory && (self.current_key)().is_some() {
            return Err(NodeError::RunDirOnDisk(self.run_dir.clone()));
        }
        Ok(())
    }

    /// Leaves the key for the next daemon, if the node has one.
    pub(super) fn save(&self) -> Result<(), NodeError> {
        let Some(key) = (self.current_key)() else { return Ok(()) };
        self.check()?;

        let path = self.run_dir.join(FILE);
        let written = swarm_disk::write_atomic(&path, 0o600, key.as_bytes());
        written.map(drop).map_err(NodeError::io("write", &path))
    }

    /// Returns whether a key has been left. The directory is in memory, so this does not block.
    pub(super) fn is_saved(&self) -> bool {
        self.run_dir.join(FILE).exists()
    }

    /// Removes the key. A failure is only logged, because it must not fail an installation.
    pub(super) fn remove(&self) {
        if let Err(error) = fs::remove_file(self.run_dir.join(FILE))
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "failed to remove the unlock key of an upgrade");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handover(run_dir: &Path, key: Option<&'static str>) -> UnlockKeyHandover {
        let current_key = Box::new(move || key.map(str::to_owned));
        UnlockKeyHandover { run_dir: run_dir.to_owned(), current_key }
    }

    #[test]
    fn next_daemon_finds_the_key_until_it_is_removed() {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let manager = handover(dir.path(), Some("key"));

        manager.save().unwrap();
        assert_eq!(inherited_unlock_key(dir.path()).as_deref(), Some("key"));
        manager.remove();
        assert_eq!(inherited_unlock_key(dir.path()), None);
    }

    #[test]
    fn only_a_node_with_a_key_needs_a_tmpfs() {
        let other = Path::new("/proc");
        assert!(matches!(handover(other, Some("key")).save(), Err(NodeError::RunDirOnDisk(_))));
        handover(other, None).check().unwrap();
    }
}
