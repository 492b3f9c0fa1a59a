//! A manager's access to targets, and to the repositories of cluster snapshots and stacks
//! through `swarmd-volume`.

use std::io;
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use swarm_agent::volumes::repository::{to_backup, to_job_repository};
use swarm_api::{Backup, BackupConsistency, BackupRepository};
use swarm_spec::backup_location::InvalidUrl;
use swarm_volume::job::{Job, JobError, Protected, Repository, Retention, Rounds, Snapshot};
use swarm_volume::worker::Worker;

use crate::{AccessError, StorageKind, storage, volume_names};

/// Access to backup repositories, implemented by the node.
pub trait RepositoryClient: Send + Sync {
    /// Returns the sorted names of the volumes that have a repository in the target of `repository`.
    fn list_volumes<'a>(
        &'a self,
        repository: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<String>, AccessError>>;

    /// Returns the kind of storage of the target of `repository`.
    fn examine_storage<'a>(
        &'a self,
        repository: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<StorageKind, AccessError>>;

    /// Returns the backups, oldest first. A repository that does not exist has none.
    fn list_backups<'a>(
        &'a self,
        repository: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<Backup>, RepositoryError>>;

    /// Backs up `dir`, and creates the repository first if it does not exist.
    fn back_up<'a>(
        &'a self,
        repository: &'a BackupRepository,
        dir: &'a Path,
    ) -> BoxFuture<'a, Result<Backup, AccessError>>;

    /// Restores the backup `id` into the empty directory `dir`.
    fn download<'a>(
        &'a self,
        repository: &'a BackupRepository,
        id: &'a str,
        dir: &'a Path,
    ) -> BoxFuture<'a, Result<(), AccessError>>;

    /// Deletes all but the latest `keep` backups, and the last one of each of the latest `keep` days.
    fn forget<'a>(
        &'a self,
        repository: &'a BackupRepository,
        keep: u32,
    ) -> BoxFuture<'a, Result<(), AccessError>>;
}

/// Failure of an operation on a repository.
#[derive(Debug, thiserror::Error)]
pub enum RepositoryError {
    #[error(transparent)]
    InvalidUrl(#[from] InvalidUrl),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Job(#[from] JobError),
    #[error("no backup was created")]
    NoBackup,
}

/// Client that runs each operation in a new process.
pub struct ProcessClient {
    program: PathBuf,
    hostname: String,
}

impl ProcessClient {
    /// Creates a client that runs `program` and records `hostname` in its backups.
    pub fn new(program: PathBuf, hostname: String) -> Self {
        Self { program, hostname }
    }

    /// Restores a backup, by default the latest, into the empty directory `dir`.
    pub async fn restore(
        &self,
        repository: &BackupRepository,
        snapshot: Option<String>,
        dir: &Path,
    ) -> Result<(), RepositoryError> {
        let destination = std::path::absolute(dir)?;
        self.run(repository, |repository| Job::Restore {
            repository,
            snapshot,
            destination,
            min_free_bytes: 0,
        })
        .await?;
        Ok(())
    }

    async fn create(
        &self,
        repository: &BackupRepository,
        dir: &Path,
    ) -> Result<Backup, RepositoryError> {
        self.run(repository, |repository| Job::Prepare { repository }).await?;

        let source = std::path::absolute(dir)?;
        let hostname = self.hostname.clone();
        let consistency = BackupConsistency::Dump.name().to_owned();
        let job = |repository| Job::Backup {
            repository,
            source,
            hostname,
            consistency,
            rounds: Rounds::One,
            accept_shrink: true,
            exclude: Vec::new(),
        };
        let mut snapshots = self.run(repository, job).await?;
        snapshots.pop().map(to_backup).ok_or(RepositoryError::NoBackup)
    }

    async fn run(
        &self,
        repository: &BackupRepository,
        job: impl FnOnce(Repository) -> Job,
    ) -> Result<Vec<Snapshot>, RepositoryError> {
        let job = job(to_job_repository(repository)?);
        let worker = Worker::start(&self.program, &job).await?;

        let mut warnings = Vec::new();
        let result = worker.wait_with_warnings(|_, _| {}, &mut warnings).await;
        for warning in warnings {
            let BackupRepository { url, path, .. } = repository;
            tracing::warn!(url, path, warning, "problem in a backup repository");
        }
        Ok(result?)
    }
}

impl RepositoryClient for ProcessClient {
    fn list_volumes<'a>(
        &'a self,
        repository: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<String>, AccessError>> {
        Box::pin(volume_names::list(repository))
    }

    fn examine_storage<'a>(
        &'a self,
        repository: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<StorageKind, AccessError>> {
        Box::pin(storage::examine(repository))
    }

    fn list_backups<'a>(
        &'a self,
        repository: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<Backup>, RepositoryError>> {
        Box::pin(async move {
            let snapshots = self.run(repository, |repository| Job::List { repository }).await?;
            Ok(snapshots.into_iter().map(to_backup).collect())
        })
    }

    fn back_up<'a>(
        &'a self,
        repository: &'a BackupRepository,
        dir: &'a Path,
    ) -> BoxFuture<'a, Result<Backup, AccessError>> {
        Box::pin(async move { Ok(self.create(repository, dir).await?) })
    }

    fn download<'a>(
        &'a self,
        repository: &'a BackupRepository,
        id: &'a str,
        dir: &'a Path,
    ) -> BoxFuture<'a, Result<(), AccessError>> {
        Box::pin(async move { Ok(self.restore(repository, Some(id.to_owned()), dir).await?) })
    }

    fn forget<'a>(
        &'a self,
        repository: &'a BackupRepository,
        keep: u32,
    ) -> BoxFuture<'a, Result<(), AccessError>> {
        Box::pin(async move {
            // Each change causes a snapshot, so a busy hour would displace all earlier days.
            let retention = Some(Retention { last: keep, daily: keep, ..Retention::default() });
            let now = std::time::SystemTime::now();
            let protected = Protected::default();
            let job = |repository| Job::Forget { repository, retention, protected, now };
            self.run(repository, job).await?;
            Ok(())
        })
    }
}
