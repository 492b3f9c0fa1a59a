//! Periodic snapshots for disaster recovery, with configurable interval and retention.
//!
//! Each manager stores its own snapshots so that they survive the loss of other managers. No
//! snapshot is taken if the state is unchanged.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use swarm_api::time::{UnixTime, to_std};
use swarm_api::{AutoSnapshots, Cluster};
use swarm_ca::RecoveryKey;
use swarm_controller::changes::affects;
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_disk::Level;
use swarm_identity::cluster_keys::ManagerKeys;
use swarm_raft_store::{ArchiveError, ArchiveMeta, Change, Replica, Store, View, write_archive};
use swarm_rpc::SnapshotFile;

/// Default snapshot interval. With the default retention, snapshots cover two days.
pub const DEFAULT_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// Default number of snapshots to retain.
pub const DEFAULT_RETENTION: u32 = 8;
/// Delay before a new manager takes its first snapshot.
const INITIAL_DELAY: Duration = Duration::from_secs(600);
/// Maximum time between wall clock checks, because the clock may be adjusted.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

const FILE_PREFIX: &str = "auto-";
const FILE_SUFFIX: &str = ".snapshot";

/// Returns the snapshot interval and retention count, applying defaults.
pub fn interval_and_retention(settings: Option<&AutoSnapshots>) -> (Duration, u32) {
    match settings {
        None => (DEFAULT_INTERVAL, DEFAULT_RETENTION),
        Some(s) => (s.interval.as_ref().map_or(DEFAULT_INTERVAL, to_std), s.keep.max(1)),
    }
}

/// Returns the cluster's snapshot interval and retention count.
pub fn configured_policy(view: &View) -> (Duration, u32) {
    interval_and_retention(view.cluster().and_then(|c| c.spec.as_ref()?.auto_snapshots.as_ref()))
}

/// Snapshot scheduler for one manager.
pub struct SnapshotScheduler {
    pub replica: Replica,
    pub clock: Clock,
    pub dir: PathBuf,
    /// Start of this manager, from which the delay of its first snapshot is measured.
    pub started_at: SystemTime,
}

impl Controller for SnapshotScheduler {
    type Input = ();
    const NAME: &'static str = "snapshots";
    const MIN_RETRY_DELAY: Duration = Duration::from_secs(10);
    const FINISH_ON_STOP: bool = true;

    fn is_relevant(change: &Change) -> bool {
        affects::<Cluster>(change)
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let Some(delay) = self.next_delay().await else { return Ok(Next::on_change()) };

        if delay.is_zero()
            && let Err(error) = self.save().await
        {
            let dir = self.dir.display();
            return Err(JobError::failed(format!("failed to save snapshot in {dir}: {error}")));
        }
        Ok(Next::after(delay.min(POLL_INTERVAL)))
    }
}

impl SnapshotScheduler {
    /// Returns the time until the next snapshot, or `None` if snapshots are disabled.
    async fn next_delay(&self) -> Option<Duration> {
        let view = self.replica.store().view();
        let settings = view.cluster()?.spec.as_ref()?.auto_snapshots.as_ref();
        let (interval, _) = interval_and_retention(settings);
        if interval.is_zero() {
            return None;
        }

        let now = self.clock.system_time();
        let newest = latest_snapshot(self.dir.clone()).await;
        if newest.as_ref().is_some_and(|n| is_unchanged_since(&self.replica.store(), n.index)) {
            return Some(POLL_INTERVAL.min(interval));
        }

        let due_at = match newest {
            // The clock has gone back, and the age of that snapshot is unknown.
            Some(newest) if saved_at(&newest) > now => now,
            Some(newest) => saved_at(&newest) + interval,
            None if self.started_at > now => now,
            None => self.started_at + interval.min(INITIAL_DELAY),
        };
        Some(due_at.duration_since(now).unwrap_or_default())
    }

    async fn save(&self) -> Result<(), ArchiveError> {
        let view = self.replica.store().view();
        let index = view.version();
        let (_, keep) = configured_policy(&view);

        let path = save_to(&self.replica, &self.clock, view, self.dir.clone()).await?;
        tracing::info!(path = %path.display(), index, "saved snapshot");

        let dir = self.dir.clone();
        let pruned = tokio::task::spawn_blocking(move || prune(&dir, keep as usize)).await;
        Ok(pruned.map_err(io::Error::other)??)
    }
}

/// Writes a snapshot of `view` into `dir`, encrypted with the recovery key, and returns its path.
pub async fn save_to(
    replica: &Replica,
    clock: &Clock,
    view: View,
    dir: PathBuf,
) -> Result<PathBuf, ArchiveError> {
    let key = ManagerKeys::from_view(&view)
        .and_then(|keys| keys.recovery_key)
        .ok_or_else(|| io::Error::other("the cluster has no recovery key"))?;
    save_with_key(replica, clock, view, dir, key).await
}

/// Like [`save_to`], but encrypts the snapshot with `key`.
pub async fn save_with_key(
    replica: &Replica,
    clock: &Clock,
    view: View,
    dir: PathBuf,
    key: RecoveryKey,
) -> Result<PathBuf, ArchiveError> {
    let metadata = replica.archive_meta(&view, clock.now());

    tokio::task::spawn_blocking(move || write_snapshot(&dir, &view, &metadata, &key))
        .await
        .map_err(io::Error::other)?
}

/// Returns the newest snapshot in `dir`, or `None` if there is none or the directory is unreadable.
pub async fn latest_snapshot(dir: PathBuf) -> Option<SnapshotFile> {
    let listing = tokio::task::spawn_blocking(move || list(&dir)).await;
    listing.ok()?.ok()?.into_iter().next()
}

/// Returns whether the state is known to have changed only in the upload status of targets after
/// `version`. Such a change must not cause another snapshot, whose upload would change the status
/// again.
fn is_unchanged_since(store: &Store, version: u64) -> bool {
    let Ok(mut commits) = store.subscribe_after(version, Vec::new()) else { return false };
    loop {
        match commits.try_next() {
            Ok(Some(commit)) if commit.changes.iter().all(is_status_change) => {}
            Ok(None) => return true,
            Ok(Some(_)) | Err(_) => return false,
        }
    }
}

fn is_status_change(change: &Change) -> bool {
    match (change.old::<Cluster>(), change.object::<Cluster>()) {
        (Some(old), Some(new)) => without_upload_status(old) == without_upload_status(new),
        _ => false,
    }
}

/// Returns the cluster without the fields that an upload of a snapshot changes.
pub fn without_upload_status(cluster: &Cluster) -> Cluster {
    let mut cluster = Cluster { meta: None, ..cluster.clone() };
    for target in &mut cluster.backup_targets {
        target.last_snapshot = None;
        target.snapshot_error.clear();
        target.retention_error.clear();
    }
    cluster
}

fn saved_at(file: &SnapshotFile) -> SystemTime {
    file.saved_at.map_or(UnixTime::EPOCH, UnixTime::from).into()
}

/// Lists the snapshots in `dir`, newest first. Performs blocking I/O.
pub fn list(dir: &Path) -> io::Result<Vec<SnapshotFile>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut files = Vec::new();
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let Some((seconds, index)) = name.to_str().and_then(parse_file_name) else { continue };
        files.push(SnapshotFile {
            path: entry.path().display().to_string(),
            index,
            saved_at: Some(UnixTime::from_nanos(seconds.saturating_mul(1_000_000_000)).into()),
            size_bytes: entry.metadata()?.len(),
        });
    }

    files.sort_by_key(|file| std::cmp::Reverse((file.index, file.saved_at.map(|at| at.seconds))));
    Ok(files)
}

/// Returns the snapshot file name. Names sort chronologically.
fn file_name(seconds: i64, index: u64) -> String {
    format!("{FILE_PREFIX}{seconds:012}-{index}{FILE_SUFFIX}")
}

fn parse_file_name(name: &str) -> Option<(i64, u64)> {
    let middle = name.strip_prefix(FILE_PREFIX)?.strip_suffix(FILE_SUFFIX)?;
    let (seconds, index) = middle.split_once('-')?;
    Some((seconds.parse().ok()?, index.parse().ok()?))
}

/// Atomically writes a snapshot that only root can read. Fails instead of using the disk's reserved
/// space.
fn write_snapshot(
    dir: &Path,
    view: &View,
    metadata: &ArchiveMeta,
    key: &RecoveryKey,
) -> Result<PathBuf, ArchiveError> {
    swarm_disk::check_space(dir, Level::Critical)
        .map_err(|error| io::Error::new(io::ErrorKind::StorageFull, error))?;
    fs::create_dir_all(dir)?;

    let path =
        dir.join(file_name(metadata.saved_at.as_nanos().div_euclid(1_000_000_000), view.version()));
    // Use a fixed temporary name so that the next attempt reuses any file left by a crash.
    let temp_path = dir.join("pending");
    swarm_disk::write_atomic_with(&temp_path, 0o600, |file| {
        let mut file = io::BufWriter::new(file);
        match write_archive(view, metadata, key.bytes(), |chunk| file.write_all(chunk)) {
            Ok(_) => file.flush(),
            Err(ArchiveError::Io(error)) => Err(error),
            Err(error) => Err(io::Error::other(error)),
        }
    })?;

    swarm_disk::rename(&temp_path, &path)?;
    Ok(path)
}

fn prune(dir: &Path, keep: usize) -> io::Result<()> {
    for old in list(dir)?.iter().skip(keep) {
        fs::remove_file(&old.path)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use swarm_api::id::Id;
    use swarm_api::{Backup, BackupTarget};
    use swarm_raft_store::StoreError;

    use super::*;

    async fn update_target(store: &Store, update: impl Fn(&mut BackupTarget) + Sync) {
        let commit = store.transact::<_, StoreError>(UnixTime::EPOCH, |tx| {
            let mut cluster = tx.view().get::<Cluster>(Id::new("cluster")).unwrap().clone();
            update(&mut cluster.backup_targets[0]);
            tx.update(cluster)
        });
        commit.await.unwrap();
    }

    #[tokio::test]
    async fn upload_status_does_not_count_as_a_change() {
        let store = Store::standalone();
        let backup_targets = vec![BackupTarget::default()];
        let cluster = Cluster { id: "cluster".into(), backup_targets, ..Cluster::default() };
        store.transact(UnixTime::EPOCH, |tx| tx.create(cluster.clone())).await.unwrap();
        let version = store.view().version();
        update_target(&store, |target| target.last_snapshot = Some(Backup::default())).await;
        update_target(&store, |target| target.snapshot_error = "failed".into()).await;
        assert!(is_unchanged_since(&store, version));
        update_target(&store, |target| target.url = "/backups".into()).await;
        assert!(!is_unchanged_since(&store, version));
    }

    #[test]
    fn lists_newest_first_and_prunes_oldest() {
        let dir = tempfile::tempdir().unwrap();
        assert!(list(&dir.path().join("none")).unwrap().is_empty());
        let key = RecoveryKey::generate().unwrap();
        for seconds in [100, 300, 200] {
            let metadata = ArchiveMeta {
                saved_at: UnixTime::from_nanos(seconds * 1_000_000_000),
                ..ArchiveMeta::default()
            };
            write_snapshot(dir.path(), &View::default(), &metadata, &key).unwrap();
        }
        fs::write(dir.path().join("mine"), "x").unwrap();
        let seconds = |dir: &Path| -> Vec<i64> {
            list(dir).unwrap().iter().map(|f| f.saved_at.unwrap().seconds).collect()
        };
        assert_eq!(seconds(dir.path()), [300, 200, 100]);
        prune(dir.path(), 2).unwrap();
        assert_eq!(seconds(dir.path()), [300, 200]);
        assert!(dir.path().join("mine").exists(), "unrelated files should not be pruned");
    }

    #[test]
    fn policy_applies_defaults_and_zero_disables() {
        assert_eq!(interval_and_retention(None), (DEFAULT_INTERVAL, DEFAULT_RETENTION));
        let off =
            AutoSnapshots { interval: Some(swarm_api::time::to_proto(Duration::ZERO)), keep: 3 };
        assert_eq!(interval_and_retention(Some(&off)), (Duration::ZERO, 3));
    }
}
