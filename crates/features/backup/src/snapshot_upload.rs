//! Uploads of cluster snapshots to backup targets, on request, shortly after each change of the
//! configuration, and after each automatic snapshot of the leader. The password of a target is
//! enough to read them.

mod fingerprint;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use swarm_access::error::ApiError;
use swarm_api::time::UnixTime;
use swarm_api::{Backup, BackupRepository, BackupTarget, Cluster};
use swarm_controller::changes::affects;
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_identity::backup_target;
use swarm_manager::snapshot::schedule;
use swarm_raft_store::{Change, Replica, View};
use swarm_rpc::SnapshotFile;
use swarm_spec::backup_location::CLUSTER_REPOSITORY;
use swarm_volume::job::ErrorKind;
use tokio::sync::Mutex;

use self::fingerprint::Fingerprint;
use crate::{AccessError, RepositoryClient, RepositoryError};

/// Subdirectory of the snapshot directory that contains the snapshot being uploaded.
const STAGING_DIR: &str = "upload";
/// Interval at which the configuration is compared with the uploaded one. A burst of changes
/// thereby causes one upload.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Delay before a failed automatic upload is retried, unless the target's configuration changes.
const RETRY_DELAY: Duration = Duration::from_secs(300);

/// The result of an upload.
enum Outcome {
    /// The snapshot is stored. `retention_error` is empty if the old ones were deleted.
    Saved {
        backup: Backup,
        retention_error: String,
    },
    Failed(String),
}

/// Uploader of one manager's snapshots.
pub struct SnapshotUploader {
    replica: Replica,
    clock: Clock,
    client: Arc<dyn RepositoryClient>,
    snapshot_dir: PathBuf,
    /// This manager's last upload to each target, by name. Locked during an upload, because uploads
    /// share the staging directory.
    uploads: Mutex<BTreeMap<String, Upload>>,
}

/// A snapshot that this manager has uploaded.
#[derive(PartialEq)]
struct Upload {
    backup_id: String,
    fingerprint: Fingerprint,
}

impl SnapshotUploader {
    /// Creates an uploader for a manager that stores its automatic snapshots in `snapshot_dir`.
    pub fn new(
        replica: Replica,
        clock: Clock,
        client: Arc<dyn RepositoryClient>,
        snapshot_dir: PathBuf,
    ) -> Self {
        Self { replica, clock, client, snapshot_dir, uploads: Mutex::default() }
    }

    /// Uploads the current state to a target, deletes old snapshots there, and records the result
    /// in the target's status.
    pub async fn upload(&self, target: &str) -> Result<Backup, ApiError> {
        let mut uploads = self.uploads.lock().await;
        self.replica.read_barrier().await?;
        let view = self.replica.store().view();
        let repository = backup_target::repository(&view, target, CLUSTER_REPOSITORY)?;
        let (_, keep) = schedule::configured_policy(&view);

        let fingerprint = Fingerprint::of(&view);
        uploads.retain(|name, _| backup_target::find(&view, name).is_ok());

        let outcome = match self.back_up(view, &repository).await {
            Ok(backup) => self.delete_old(backup, &repository, keep).await,
            Err(error) => Outcome::Failed(format!("failed to save the snapshot: {error}")),
        };
        self.record(target, &repository.url, &outcome).await?;

        match outcome {
            Outcome::Saved { backup, .. } => {
                let backup_id = backup.id.clone();
                uploads.insert(target.to_owned(), Upload { backup_id, fingerprint });
                Ok(backup)
            }
            Outcome::Failed(error) => {
                Err(ApiError::Conflict(format!("backup target {target}: {error}")))
            }
        }
    }

    /// Returns whether the last snapshot in the target is known to have the configuration of `view`.
    /// A new leader does not know that, and uploads one.
    async fn has_uploaded(&self, target: &BackupTarget, view: &View) -> bool {
        let Some(last) = &target.last_snapshot else { return false };
        let wanted = Upload { backup_id: last.id.clone(), fingerprint: Fingerprint::of(view) };
        self.uploads.lock().await.get(&target.name) == Some(&wanted)
    }

    /// Deletes the snapshots that `backup` displaces. That fails the upload only if it shows that
    /// the repository is damaged.
    async fn delete_old(
        &self,
        backup: Backup,
        repository: &BackupRepository,
        keep: u32,
    ) -> Outcome {
        let Err(error) = self.client.forget(repository, keep).await else {
            return Outcome::Saved { backup, retention_error: String::new() };
        };

        match error.downcast_ref() {
            Some(RepositoryError::Job(job)) if job.kind == ErrorKind::Corrupt => {
                Outcome::Failed(error.to_string())
            }
            _ => Outcome::Saved { backup, retention_error: error.to_string() },
        }
    }

    async fn back_up(
        &self,
        view: View,
        repository: &BackupRepository,
    ) -> Result<Backup, AccessError> {
        let dir = self.snapshot_dir.join(STAGING_DIR);
        // A canceled upload leaves its snapshot.
        remove_dir(dir.clone()).await?;

        let credentials = repository.credentials.as_ref().ok_or("the target has no password")?;
        let key = swarm_ca::uploaded_snapshot_key(&credentials.password);
        schedule::save_with_key(&self.replica, &self.clock, view, dir.clone(), key).await?;

        let result = self.client.back_up(repository, &dir).await;
        if let Err(error) = remove_dir(dir).await {
            tracing::warn!(%error, "failed to remove the local copy of an uploaded snapshot");
        }
        result
    }

    /// Updates the status of a target, unless the target was removed or now has another URL.
    async fn record(&self, name: &str, url: &str, outcome: &Outcome) -> Result<(), ApiError> {
        self.replica
            .store()
            .transact(self.clock.now(), |tx| {
                let mut cluster = tx.view().cluster().ok_or_else(ApiError::initializing)?.clone();
                let mut targets = cluster.backup_targets.iter_mut();
                let Some(target) = targets.find(|target| target.name == name && target.url == url)
                else {
                    return Ok(());
                };

                match outcome {
                    Outcome::Saved { backup, retention_error } => {
                        target.last_snapshot = Some(backup.clone());
                        target.snapshot_error.clear();
                        target.retention_error.clone_from(retention_error);
                    }
                    Outcome::Failed(error) if target.snapshot_error == *error => return Ok(()),
                    Outcome::Failed(error) => target.snapshot_error.clone_from(error),
                }
                Ok(tx.update(cluster)?)
            })
            .await
    }
}

/// Uploads snapshots to the targets that request them. Runs on the leader.
pub struct AutomaticUploads(pub Arc<SnapshotUploader>);

/// The settings whose change repeats a failed upload immediately.
#[derive(Clone, PartialEq)]
pub struct UploadSettings {
    repository: Option<BackupRepository>,
    interval: Duration,
}

impl Controller for AutomaticUploads {
    type Input = UploadSettings;
    const NAME: &'static str = "snapshot-uploads";
    const TIMEOUT: Duration = Duration::from_secs(6 * 3600);
    /// Each attempt can store a snapshot, so quick retries would displace the older ones.
    const MIN_RETRY_DELAY: Duration = RETRY_DELAY;
    const MAX_RETRY_DELAY: Duration = RETRY_DELAY;

    fn is_relevant(change: &Change) -> bool {
        affects::<Cluster>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<UploadSettings> {
        let (interval, _) = schedule::configured_policy(view);
        if interval.is_zero() {
            return Jobs::none();
        }

        snapshot_targets(view)
            .map(|target| {
                let repository =
                    backup_target::repository(view, &target.name, CLUSTER_REPOSITORY).ok();
                (target.name.clone(), UploadSettings { repository, interval })
            })
            .collect()
    }

    async fn run(&self, name: &str, settings: UploadSettings) -> Result<Next, JobError> {
        let next_check = Next::after(CHECK_INTERVAL.min(settings.interval));
        let latest = schedule::latest_snapshot(self.0.snapshot_dir.clone()).await;
        let view = self.0.replica.store().view();
        let Some(target) = snapshot_targets(&view).find(|target| target.name == name) else {
            return Ok(next_check);
        };
        if !is_due(target, latest.as_ref()) && self.0.has_uploaded(target, &view).await {
            return Ok(next_check);
        }

        match self.0.upload(name).await {
            Ok(_) => Ok(next_check),
            // The status of the target reports this error.
            Err(error @ ApiError::Conflict(_)) => {
                tracing::error!(%error, "failed to upload snapshot");
                Ok(Next::after(RETRY_DELAY))
            }
            Err(error) => Err(error.into()),
        }
    }
}

pub(crate) fn snapshot_targets(view: &View) -> impl Iterator<Item = &BackupTarget> {
    let targets = view.cluster().into_iter().flat_map(|cluster| &cluster.backup_targets);
    targets.filter(|target| target.cluster_snapshots)
}

/// Returns whether a target has no snapshot, or one that is older than this manager's latest
/// automatic snapshot.
fn is_due(target: &BackupTarget, latest: Option<&SnapshotFile>) -> bool {
    let Some(uploaded) = &target.last_snapshot else { return true };
    let saved_at = latest.and_then(|file| file.saved_at.as_ref()).map(UnixTime::from);
    saved_at > uploaded.created_at.as_ref().map(UnixTime::from)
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
        let file = |at| SnapshotFile {
            saved_at: Some(UnixTime::from_nanos(at).into()),
            ..SnapshotFile::default()
        };
        let mut target = BackupTarget::default();
        assert!(is_due(&target, None));
        target.last_snapshot =
            Some(Backup { created_at: Some(UnixTime::from_nanos(5).into()), ..Backup::default() });
        assert!(!is_due(&target, None));
        assert!(!is_due(&target, Some(&file(4))));
        assert!(is_due(&target, Some(&file(6))));
    }
}
