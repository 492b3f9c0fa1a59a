//! Access to the repositories of cluster snapshots through `swarmd-volume`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use futures::future::BoxFuture;
use swarm_agent::volumes::repository::{to_backup, to_job_repository};
use swarm_api::{Backup, BackupConsistency, BackupRepository};
use swarm_backup::RepositoryClient;
use swarm_volume::job::{Job, Repository, Retention, Snapshot};
use swarm_volume::worker::{PROGRAM, Worker};

use crate::args::Args;

/// Client that runs each operation in a new process.
pub struct ProcessClient {
    program: PathBuf,
    hostname: String,
}

impl ProcessClient {
    /// Creates a client. Fails if the program is not installed.
    pub fn new(args: &Args) -> Result<Self> {
        let program = args.helper_path(args.volume_path.as_ref(), PROGRAM, "--volume-path")?;
        Ok(Self { program, hostname: args.node_name() })
    }

    /// Restores a backup, by default the latest, into the empty directory `dir`.
    pub async fn restore(
        &self,
        repository: &BackupRepository,
        snapshot: Option<String>,
        dir: &Path,
    ) -> Result<()> {
        let destination = std::path::absolute(dir)?;
        let job =
            |repository| Job::Restore { repository, snapshot, destination, min_free_bytes: 0 };
        self.run(repository, job).await.map(drop)
    }

    async fn create(&self, repository: &BackupRepository, dir: &Path) -> Result<Backup> {
        self.run(repository, |repository| Job::Prepare { repository }).await?;
        let (source, hostname) = (std::path::absolute(dir)?, self.hostname.clone());
        let consistency = BackupConsistency::Dump.name().to_owned();
        let job = |repository| Job::Backup { repository, source, hostname, consistency };
        let snapshot = self.run(repository, job).await?.pop();
        snapshot.map(to_backup).context("no backup was created")
    }

    async fn run(
        &self,
        repository: &BackupRepository,
        job: impl FnOnce(Repository) -> Job,
    ) -> Result<Vec<Snapshot>> {
        let job = job(to_job_repository(repository)?);
        Ok(Worker::start(&self.program, &job).await?.wait(|_, _| {}).await?)
    }
}

impl RepositoryClient for ProcessClient {
    fn back_up<'a>(
        &'a self,
        repository: &'a BackupRepository,
        dir: &'a Path,
    ) -> BoxFuture<'a, Result<Backup, String>> {
        Box::pin(
            async move { self.create(repository, dir).await.map_err(|error| format!("{error:#}")) },
        )
    }

    fn forget<'a>(
        &'a self,
        repository: &'a BackupRepository,
        keep: u32,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let retention = Retention { last: keep, ..Retention::default() };
            let result =
                self.run(repository, |repository| Job::Forget { repository, retention }).await;
            result.map(drop).map_err(|error| format!("{error:#}"))
        })
    }
}
