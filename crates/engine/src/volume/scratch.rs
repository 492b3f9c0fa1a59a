//! Temporary directories on the filesystem of the volumes. They are removed when dropped, or at the
//! next startup.

use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tokio::task::spawn_blocking;

use super::{TRASH_PREFIX, VOLUME_DATA_DIR, VolumeStore};
use crate::EngineError;

/// A temporary directory that containers cannot access.
#[derive(Debug)]
pub struct ScratchDir {
    /// Parent of the data directory. It keeps its restrictive mode when a restore sets that of the
    /// data directory.
    parent: PathBuf,
}

impl ScratchDir {
    pub fn path(&self) -> PathBuf {
        self.parent.join(VOLUME_DATA_DIR)
    }
}

impl Drop for ScratchDir {
    /// Removes the directory in a background thread, because that can be slow.
    fn drop(&mut self) {
        let dir = std::mem::take(&mut self.parent);
        let thread = std::thread::Builder::new().name("remove-volumes".to_owned());
        let spawned = thread.spawn(move || {
            if let Err(error) = swarm_disk::remove_tree(&dir) {
                tracing::warn!(%error, "failed to remove {}", dir.display());
            }
        });

        if let Err(error) = spawned {
            tracing::warn!(%error, "failed to start removal of temporary volume data");
        }
    }
}

impl VolumeStore {
    /// Creates an empty temporary directory.
    pub async fn scratch_dir(&self) -> Result<ScratchDir, EngineError> {
        let store = self.clone();
        let created = spawn_blocking(move || {
            let scratch = store.create_trash()?;
            std::fs::create_dir(scratch.path()).map(|()| scratch)
        });
        created.await?.map_err(EngineError::io("create temporary directory"))
    }

    /// Writes all cached data on the filesystem of the volumes to disk.
    pub async fn sync(&self) -> Result<(), EngineError> {
        let root = self.root.clone();
        let synced = spawn_blocking(move || -> io::Result<()> {
            Ok(rustix::fs::syncfs(std::fs::File::open(root)?)?)
        });
        synced.await?.map_err(EngineError::io("sync volumes"))
    }

    /// Returns whether the filesystem of the volumes can clone files.
    pub async fn supports_reflinks(&self) -> bool {
        let root = self.root.clone();
        let probe = spawn_blocking(move || -> io::Result<()> {
            let mut source = tempfile::tempfile_in(&root)?;
            source.write_all(b"probe")?;
            Ok(rustix::fs::ioctl_ficlone(tempfile::tempfile_in(&root)?, &source)?)
        });
        matches!(probe.await, Ok(Ok(())))
    }

    /// Removes `dir` atomically, if it exists. The disk space is freed in the background.
    pub(super) fn discard(&self, dir: &Path) -> io::Result<()> {
        if dir.try_exists()? {
            swarm_disk::rename(dir, &self.create_trash()?.path())
        } else {
            Ok(())
        }
    }

    fn create_trash(&self) -> io::Result<ScratchDir> {
        let mut builder = tempfile::Builder::new();
        builder.prefix(TRASH_PREFIX).permissions(std::fs::Permissions::from_mode(0o700));
        let dir = swarm_disk::with_reserved_space(&self.root, || builder.tempdir_in(&self.root))?;
        Ok(ScratchDir { parent: dir.keep() })
    }
}
