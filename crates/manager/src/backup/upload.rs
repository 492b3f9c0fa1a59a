//! Uploads of cluster snapshots to backup targets, on request and after each automatic snapshot of the leader.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures::future::BoxFuture;
use swarm_access::error::ApiError;
use swarm_api::backup::CLUSTER_REPOSITORY;
use swarm_api::{Backup, BackupRepository, BackupTarget, Cluster, SnapshotFile, time};
use swarm_controller::changes::{affects, wait_for_change};
use swarm_controller::clock::Clock;
use swarm_identity::backup_target;
use swarm_raft_store::{Replica, View};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::schedule::{self, POLL_INTERVAL};

/// Subdirectory of the snapshot directory that contains the snapshot being uploaded.
const STAGING_DIR: &str = "upload";
/// Delay before a failed automatic upload is retried, unless the target's configuration changes.
const RETRY_DELAY: Duration = Duration::from_secs(300);

/// Access to backup repositories, implemented by the node. Errors are messages for users.
pub trait RepositoryClient: Send + Sync {
    /// Backs up `dir`, and creates the repository first if it does not exist.
    fn back_up<'a>(
        &'a self,
        repository: &'a BackupRepository,
        dir: &'a Path,
    ) -> BoxFuture<'a, Result<Backup, String>>;

    /// Deletes all but the latest `keep` backups.
    fn forget<'a>(
        &'a self,
        repository: &'a BackupRepository,
        keep: u32,
    ) -> BoxFuture<'a, Result<(), String>>;
}

/// Uploader of one manager's snapshots.
pub struct SnapshotUploader {
    replica: Replica,
    clock: Clock,
    client: Arc<dyn RepositoryClient>,
    snapshot_dir: PathBuf,
    /// Held during an upload, because uploads share the staging directory.
    upload_lock: Mutex<()>,
}

/// Configuration with which each target last failed, and the time of the next attempt.
type Retries = HashMap<String, (Option<BackupRepository>, Instant)>;

impl SnapshotUploader {
    /// Creates an uploader for a manager that stores its automatic snapshots in `snapshot_dir`.
    pub fn new(
        replica: Replica,
        clock: Clock,
        client: Arc<dyn RepositoryClient>,
        snapshot_dir: PathBuf,
    ) -> Self {
        Self { replica, clock, client, snapshot_dir, upload_lock: Mutex::default() }
    }

    /// Uploads the current state to a target, deletes old snapshots there, and records the result in the target's status.
    pub async fn upload(&self, target: &str) -> Result<Backup, ApiError> {
        let _guard = self.upload_lock.lock().await;
        self.replica.read_barrier().await?;
        let view = self.replica.store().view();
        let repository = backup_target::repository(&view, target, CLUSTER_REPOSITORY)?;
        let (_, keep) = schedule::configured_policy(&view);
        let backup = self.back_up(view, &repository).await;
        let result = match &backup {
            Ok(backup) => match self.client.forget(&repository, keep).await {
                Ok(()) => Ok(backup.clone()),
                Err(error) => {
                    Err(format!("saved the snapshot but failed to delete old ones: {error}"))
                }
            },
            Err(error) => Err(format!("failed to save the snapshot: {error}")),
        };
        let error = result.as_ref().err().map_or("", String::as_str);
        self.record(target, &repository.url, backup.as_ref().ok(), error).await?;
        result.map_err(|error| ApiError::Conflict(format!("backup target {target}: {error}")))
    }

    async fn back_up(&self, view: View, repository: &BackupRepository) -> Result<Backup, String> {
        let dir = self.snapshot_dir.join(STAGING_DIR);
        // A canceled upload leaves its snapshot.
        remove_dir(dir.clone()).await.map_err(|error| error.to_string())?;
        let saved = schedule::save_to(&self.replica, &self.clock, view, dir.clone()).await;
        saved.map_err(|error| error.to_string())?;
        let result = self.client.back_up(repository, &dir).await;
        if let Err(error) = remove_dir(dir).await {
            tracing::warn!(%error, "failed to remove the local copy of an uploaded snapshot");
        }
        result
    }

    /// Updates the status of a target, unless the target was removed or now has another URL.
    async fn record(
        &self,
        name: &str,
        url: &str,
        backup: Option<&Backup>,
        error: &str,
    ) -> Result<(), ApiError> {
        let store = self.replica.store();
        let commit = store.transact(self.clock.now_nanos(), |tx| {
            let mut cluster = tx.view().cluster().ok_or_else(ApiError::initializing)?.clone();
            let mut targets = cluster.backup_targets.iter_mut();
            let target = targets.find(|target| target.name == name && target.url == url);
            let Some(target) = target.filter(|t| backup.is_some() || t.snapshot_error != error)
            else {
                return Ok(());
            };
            target.last_snapshot = backup.cloned().or(target.last_snapshot.take());
            error.clone_into(&mut target.snapshot_error);
            Ok(tx.update(cluster)?)
        });
        commit.await
    }

    /// Uploads snapshots to the targets that request them while this manager is the leader. Never returns.
    pub async fn run(self: Arc<Self>) -> Result<(), String> {
        let mut commits = self.replica.store().subscribe();
        let mut retries = Retries::new();
        loop {
            let view = self.replica.store().view();
            let (interval, _) = schedule::configured_policy(&view);
            let is_leader = self.replica.watch_leadership().borrow().is_leader;
            let mut wait = POLL_INTERVAL;
            if is_leader && !interval.is_zero() {
                wait = wait.min(interval);
                self.upload_due(view, &mut retries).await;
            } else {
                drop(view);
            }
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = wait_for_change(&mut commits, affects::<Cluster>) => {}
            }
        }
    }

    async fn upload_due(&self, view: View, retries: &mut Retries) {
        let repository =
            |name: &str| backup_target::repository(&view, name, CLUSTER_REPOSITORY).ok();
        retries.retain(|name, (failed, at)| *at > Instant::now() && *failed == repository(name));
        let targets = view.cluster().into_iter().flat_map(|cluster| &cluster.backup_targets);
        for target in targets.filter(|target| target.cluster_snapshots) {
            let latest = schedule::latest_snapshot(self.snapshot_dir.clone()).await;
            if retries.contains_key(&target.name) || !is_due(target, latest.as_ref()) {
                continue;
            }
            if let Err(error) = self.upload(&target.name).await {
                tracing::error!(%error, "failed to upload snapshot");
                let retry = (repository(&target.name), Instant::now() + RETRY_DELAY);
                retries.insert(target.name.clone(), retry);
            }
        }
    }
}

/// Returns whether a target has no snapshot, or one that is older than this manager's latest automatic snapshot.
fn is_due(target: &BackupTarget, latest: Option<&SnapshotFile>) -> bool {
    let Some(uploaded) = &target.last_snapshot else { return true };
    let saved_at = latest.and_then(|file| file.saved_at.as_ref()).map(time::to_nanos);
    saved_at > uploaded.created_at.as_ref().map(time::to_nanos)
}

async fn remove_dir(dir: PathBuf) -> io::Result<()> {
    match tokio::task::spawn_blocking(move || fs::remove_dir_all(dir)).await? {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upload_is_due_without_a_snapshot_or_after_a_newer_automatic_one() {
        let file =
            |at| SnapshotFile { saved_at: Some(time::from_nanos(at)), ..SnapshotFile::default() };
        let mut target = BackupTarget::default();
        assert!(is_due(&target, None));
        target.last_snapshot =
            Some(Backup { created_at: Some(time::from_nanos(5)), ..Backup::default() });
        assert!(!is_due(&target, None));
        assert!(!is_due(&target, Some(&file(4))));
        assert!(is_due(&target, Some(&file(6))));
    }
}
