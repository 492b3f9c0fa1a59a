//! The repositories `stacks/NAME`. Each backup in them is one encrypted [`StackArchive`]. Only managers
//! get their passwords, so no worker can read or forge an archive.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;

use prost::Message;
use swarm_api::{Backup, BackupRepository};
use swarm_ca::WrapKey;
use swarm_rpc::StackArchive;
use tempfile::TempDir;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use crate::{AccessError, RepositoryClient};

/// Name of the file in a backup, and the context of its encryption. It must not change.
const FILE_NAME: &str = "stack-archive";

/// A manager's access to the archives of stacks.
pub struct Archives {
    client: Arc<dyn RepositoryClient>,
    /// Parent of the temporary directories.
    dir: PathBuf,
    /// An upload removes the cluster's locks from its repository, so only one may run.
    upload_lock: Mutex<()>,
}

impl Archives {
    pub fn new(client: Arc<dyn RepositoryClient>, dir: PathBuf) -> Self {
        Self { client, dir, upload_lock: Mutex::default() }
    }

    /// Returns the backups, oldest first.
    pub async fn list(&self, repository: &BackupRepository) -> Result<Vec<Backup>, AccessError> {
        Ok(self.client.list_backups(repository).await?)
    }

    /// Stores `archive` as a new backup.
    pub async fn upload(
        &self,
        repository: &BackupRepository,
        archive: &StackArchive,
    ) -> Result<Backup, AccessError> {
        let sealed = key(repository).wrap(FILE_NAME, &archive.encode_to_vec())?;
        let dir = self.temporary_dir().await?;
        let path = dir.path().join(FILE_NAME);
        spawn_blocking(move || fs::write(path, sealed)).await??;

        let _lock = self.upload_lock.lock().await;
        let backup = self.client.back_up(repository, dir.path()).await?;

        // This deletes only the draft, which does no harm if the target forbids deletions.
        if let Err(error) = self.client.forget(repository, u32::MAX).await {
            tracing::warn!(path = repository.path, %error, "failed to clean up a backup repository");
        }
        Ok(backup)
    }

    /// Returns the archive in the backup `id`.
    pub async fn download(
        &self,
        repository: &BackupRepository,
        id: &str,
    ) -> Result<StackArchive, AccessError> {
        let dir = self.temporary_dir().await?;
        self.client.download(repository, id, dir.path()).await?;

        let sealed = spawn_blocking(move || fs::read(dir.path().join(FILE_NAME))).await??;
        let encoded = key(repository).unwrap_secret(FILE_NAME, &sealed)?;
        Ok(StackArchive::decode(encoded.as_slice())?)
    }

    async fn temporary_dir(&self) -> io::Result<TempDir> {
        let parent = self.dir.clone();
        let create = move || {
            DirBuilder::new().recursive(true).mode(0o700).create(&parent)?;
            TempDir::with_prefix_in(FILE_NAME, &parent)
        };
        spawn_blocking(create).await?
    }
}

fn key(repository: &BackupRepository) -> WrapKey {
    let password = repository.credentials.as_ref().map_or("", |credentials| &credentials.password);
    swarm_ca::stack_archive_key(password)
}
