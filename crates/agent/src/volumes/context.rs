//! State shared by the volume components of the agent.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use parking_lot::Mutex;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{BackupRepository, Node, Volume};
use swarm_ca::Credentials;
use swarm_engine::{Engine, VolumePause};
use tokio::sync::{Notify, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, watch};

use super::report::Reports;
use crate::assignment::Assignments;
use crate::session_state::SessionState;

/// Maximum number of incoming moves that copy their initial data concurrently.
const MAX_TRANSFERS: usize = 4;
/// Maximum number of concurrent incoming standby refreshes.
const MAX_STANDBY_REFRESHES: usize = 4;
/// Maximum number of concurrent backups, restores and verifications. Each can use all CPUs.
const MAX_BACKUP_JOBS: usize = 2;

/// Error messages by volume name. The key is `None` for a failure to list or to delete copies.
pub type OrchestratorErrors = BTreeMap<Option<String>, String>;

/// Inputs of the volume components.
pub struct VolumesConfig {
    pub node_id: IdBuf<Node>,
    pub engine: Engine,
    pub credentials: Credentials,
    /// Path to the `swarmd-volume` binary.
    pub program: PathBuf,
    /// Returns the time by which backups expire.
    pub retention_time: fn() -> SystemTime,
    /// The agent's directory, which is deleted when the node leaves its cluster.
    pub state_dir: PathBuf,
    pub assignments: watch::Receiver<Option<Arc<Assignments>>>,
}

type RepositoryLock = Arc<tokio::sync::Mutex<()>>;

/// Lock of a volume. Holds the ID of the last standby refresh that this node has served.
type VolumeLock = Arc<tokio::sync::Mutex<String>>;

/// Exclusive access to a repository among the jobs of this node.
pub struct RepositoryAccess {
    _guard: OwnedMutexGuard<()>,
    _permit: Option<OwnedSemaphorePermit>,
}

/// The node's resources that the reconciler, the operations and the waiting tasks share.
pub struct Context {
    pub engine: Engine,
    pub credentials: Credentials,
    pub node_id: IdBuf<Node>,
    pub program: PathBuf,
    pub retention_time: fn() -> SystemTime,
    pub state_dir: PathBuf,
    pub assignments: watch::Receiver<Option<Arc<Assignments>>>,
    pub session: watch::Receiver<SessionState>,
    pub reports: Reports,
    /// Errors of the last reconciliation.
    pub errors: watch::Sender<OrchestratorErrors>,
    /// Notified when an operation has ended, so that the sizes of managed volumes are measured
    /// again.
    pub operation_ended: watch::Sender<()>,
    /// Notified when a task does not find its copy, which may have been deleted from the disk.
    pub rescan: Notify,
    pub transfer_permits: Semaphore,
    pub standby_permits: Semaphore,
    /// The frozen containers of each snapshot, by the ID of its operation.
    pub snapshot_pauses: tokio::sync::Mutex<HashMap<String, Weak<VolumePause>>>,
    volume_locks: Mutex<HashMap<IdBuf<Volume>, VolumeLock>>,
    backup_permits: Arc<Semaphore>,
    /// Locks by repository URL.
    repositories: Mutex<HashMap<String, RepositoryLock>>,
}

impl Context {
    pub fn new(config: VolumesConfig, session: watch::Receiver<SessionState>) -> Self {
        let VolumesConfig {
            node_id,
            engine,
            credentials,
            program,
            retention_time,
            state_dir,
            assignments,
        } = config;
        Self {
            node_id,
            engine,
            credentials,
            program,
            retention_time,
            state_dir,
            assignments,
            session,
            reports: Reports::default(),
            errors: watch::Sender::default(),
            operation_ended: watch::Sender::default(),
            rescan: Notify::new(),
            transfer_permits: Semaphore::new(MAX_TRANSFERS),
            standby_permits: Semaphore::new(MAX_STANDBY_REFRESHES),
            snapshot_pauses: tokio::sync::Mutex::default(),
            volume_locks: Mutex::default(),
            backup_permits: Arc::new(Semaphore::new(MAX_BACKUP_JOBS)),
            repositories: Mutex::default(),
        }
    }

    /// Returns the latest assignments that a manager has sent. The empty set of a removed node does
    /// not count.
    pub fn live_assignments(&self) -> Option<Arc<Assignments>> {
        self.assignments.borrow().clone().filter(|assignments| assignments.session_id.is_some())
    }

    /// Waits until no other job pauses the volume's containers, selects one that runs, or uses its
    /// standby copy.
    pub async fn lock_volume(&self, volume_id: &Id<Volume>) -> OwnedMutexGuard<String> {
        let lock = {
            let live = self.live_assignments().unwrap_or_default();
            let mut locks = self.volume_locks.lock();
            locks.retain(|id, lock| Arc::strong_count(lock) > 1 || live.volumes.contains_key(id));
            locks.entry(volume_id.to_owned()).or_default().clone()
        };
        lock.lock_owned().await
    }

    /// Waits until no other job of this node uses the repository and the number of jobs is below
    /// the limit.
    pub async fn access_repository(&self, repository: &BackupRepository) -> RepositoryAccess {
        let lock = {
            let mut locks = self.repositories.lock();
            // Keep only the locks that are in use.
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            let url =
                swarm_spec::backup_location::repository_url(&repository.url, &repository.path);
            locks.entry(url).or_default().clone()
        };

        let _guard = lock.lock_owned().await;
        // The semaphore is never closed.
        let _permit = self.backup_permits.clone().acquire_owned().await.ok();
        RepositoryAccess { _guard, _permit }
    }
}
