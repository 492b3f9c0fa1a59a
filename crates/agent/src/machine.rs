//! The evidence by which the managers distinguish this machine from a copy of its disk: the boot ID
//! and the disk stamp of [`Machine`].
//!
//! The stamp increases after the managers have accepted the daemon, continuously while tasks use
//! managed volumes, and once more after the last one has stopped. A missing or damaged stamp is
//! reported as 0, and the managers then treat the managed volumes as outdated.
//!
//! In the other direction, the node remembers the version of the cluster state. If all managers are
//! reverted together, only the other nodes can notice.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use prost::Message;
use swarm_api::{Machine, Task, TaskState};
use swarm_disk::checksum;
use swarm_rpc::StateVersion;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::session_state::SessionState;
use crate::tasks::status_queue::StatusQueue;

const BOOT_ID_FILE: &str = "boot-id";
const STAMP_FILE: &str = "disk-stamp";
const VERSION_FILE: &str = "seen-version";
/// File that exists once the managers have rejected this machine. It contains their reason.
const CLONE_FILE: &str = "clone";

/// Interval between stamps while managed volumes are in use. A revert that loses only the writes
/// since the last stamp is not detected.
const STAMP_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum interval between writes of the version of the cluster state.
const VERSION_INTERVAL: Duration = Duration::from_secs(10);

/// The machine's identity.
#[derive(Debug)]
pub struct LocalMachine {
    state_dir: PathBuf,
    boot_id: String,
    /// The last stamp that is known to be durable.
    stamp: watch::Sender<u64>,
    is_clone: AtomicBool,
    /// The version of the cluster state that a leader has last reported.
    seen_version: watch::Sender<Option<StateVersion>>,
    /// ID of the session that delivered `seen_version`.
    version_session: parking_lot::Mutex<Option<String>>,
}

impl LocalMachine {
    /// Loads the identity. Fails if the boot ID cannot be created. Performs blocking I/O.
    pub(crate) fn open(state_dir: &Path, run_dir: &Path) -> io::Result<Self> {
        let read = |name: &str| fs::read(state_dir.join(name)).unwrap_or_default();
        Ok(Self {
            state_dir: state_dir.to_owned(),
            boot_id: load_boot_id(run_dir)?,
            stamp: watch::Sender::new(decode_stamp(&read(STAMP_FILE)).unwrap_or(0)),
            is_clone: AtomicBool::new(state_dir.join(CLONE_FILE).exists()),
            seen_version: watch::Sender::new(decode_version(&read(VERSION_FILE))),
            version_session: parking_lot::Mutex::default(),
        })
    }

    pub(crate) fn describe(&self) -> Machine {
        Machine { boot_id: self.boot_id.clone(), disk_stamp: self.stamp() }
    }

    pub(crate) fn stamp(&self) -> u64 {
        *self.stamp.borrow()
    }

    /// Returns a receiver for the stamp, which should be reported as soon as it changes.
    pub(crate) fn watch_stamp(&self) -> watch::Receiver<u64> {
        self.stamp.subscribe()
    }

    /// Returns whether the managers have ever rejected this machine as a clone.
    pub(crate) fn is_clone(&self) -> bool {
        self.is_clone.load(Ordering::SeqCst)
    }

    /// Returns the reason for a rejection that an earlier daemon received. Performs blocking I/O.
    pub(crate) fn stored_rejection(&self) -> Option<String> {
        fs::read_to_string(self.state_dir.join(CLONE_FILE)).ok()
    }

    /// Remembers the rejection until the node leaves its cluster. Otherwise the clone could take
    /// over while the original reboots.
    pub(crate) async fn record_rejection(&self, reason: &str) {
        if self.is_clone.swap(true, Ordering::SeqCst) {
            return;
        }

        if let Err(error) = self.write(CLONE_FILE, reason.as_bytes().to_vec()).await {
            tracing::warn!(%error, "failed to record that this machine is a clone");
        }
    }

    /// Increases the stamp whenever that is due. Returns when the session has ended permanently.
    pub(crate) async fn advance_stamp(
        self: Arc<Self>,
        mut session: watch::Receiver<SessionState>,
        status_queue: StatusQueue,
    ) {
        let mut stamped_session = None;

        // A rejected clone must not catch up with the original, so each step needs a session.
        while let Some(session_id) = wait_for_session(&mut session).await {
            // After a revert, a plain counter would repeat the values of later snapshots, so a new
            // session continues from the time. A machine that is restored with its memory still has
            // its old session, in which its corrected clock must not make the disk look recent.
            let is_new_session = stamped_session.as_ref() != Some(&session_id);
            let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
            let minimum = if is_new_session { now } else { 0 };

            let stamped = volume_users(&status_queue.tasks());
            match self.write_next_stamp(minimum).await {
                Ok(()) => stamped_session = Some(session_id),
                Err(error) => tracing::debug!(%error, "failed to write the disk stamp"),
            }

            tokio::time::sleep(STAMP_INTERVAL).await;
            status_queue.wait_for_tasks(|tasks| may_have_written(&stamped, tasks)).await;
        }
    }

    /// Records the version of the cluster state in a heartbeat response or an assignments message,
    /// which can overtake each other. Only a new session lowers it, because its leader has checked
    /// the previous version.
    pub(crate) fn record_seen_version(&self, session_id: &str, mut version: StateVersion) {
        let mut session = self.version_session.lock();
        if session.as_deref() == Some(session_id)
            && let Some(seen) = self.seen_version()
        {
            version = version.merge(seen);
        }

        *session = Some(session_id.to_owned());
        self.seen_version.send_if_modified(|seen| seen.replace(version) != Some(version));
    }

    pub(crate) fn seen_version(&self) -> Option<StateVersion> {
        *self.seen_version.borrow()
    }

    /// Stores the version of the cluster state after it has changed. Runs until canceled, and
    /// then stores a pending change.
    pub(crate) async fn store_seen_version(self: Arc<Self>, cancel: CancellationToken) {
        let mut versions = self.seen_version.subscribe();
        versions.mark_changed();

        loop {
            tokio::select! {
                biased;
                Ok(()) = versions.changed() => {}
                () = cancel.cancelled() => return,
            }

            let Some(version) = *versions.borrow_and_update() else { continue };
            let content = checksum::append(&version.encode_to_vec());
            if let Err(error) = self.write(VERSION_FILE, content).await {
                tracing::debug!(%error, "failed to store the version of the cluster state");
            }

            cancel.run_until_cancelled(tokio::time::sleep(VERSION_INTERVAL)).await;
        }
    }

    async fn write_next_stamp(&self, minimum: u64) -> io::Result<()> {
        let next = self.stamp().saturating_add(1).max(minimum);

        self.write(STAMP_FILE, checksum::append(&next.to_le_bytes())).await?;
        self.stamp.send_replace(next);
        Ok(())
    }

    async fn write(&self, name: &str, content: Vec<u8>) -> io::Result<()> {
        let path = self.state_dir.join(name);
        spawn_blocking(move || swarm_disk::write_atomic(&path, 0o600, &content).map(drop)).await?
    }
}

/// Returns the ID of the current or next session, or `None` if there will be none.
async fn wait_for_session(session: &mut watch::Receiver<SessionState>) -> Option<String> {
    let state = session.wait_for(|state| state.connection.is_some()).await.ok()?;
    state.connection.as_ref().map(|connection| connection.session_id.clone())
}

/// Returns the tasks that have managed volumes, and have at least begun to start.
fn volume_users(tasks: &[Arc<Task>]) -> Vec<Arc<Task>> {
    let is_user = |task: &&Arc<Task>| !task.volumes.is_empty() && task.state() > TaskState::Ready;
    tasks.iter().filter(is_user).cloned().collect()
}

/// Returns whether a volume may have changed since the last stamp, at which `stamped` were its
/// users. A database writes until it has stopped, and a job can come and go between two stamps.
fn may_have_written(stamped: &[Arc<Task>], tasks: &[Arc<Task>]) -> bool {
    let is_new = |task: &Arc<Task>| stamped.iter().all(|known| known.id != task.id);
    stamped.iter().any(|task| !task.is_terminal()) || volume_users(tasks).iter().any(is_new)
}

/// Reads the boot ID, or creates it after a boot. The kernel's ID is not used, because containers
/// that act as hosts share it.
pub fn load_boot_id(run_dir: &Path) -> io::Result<String> {
    let path = &run_dir.join(BOOT_ID_FILE);
    if let Ok(id) = fs::read_to_string(path)
        && id.len() == swarm_api::id::ID_LEN
    {
        return Ok(id);
    }

    let id = swarm_api::id::random_id();
    swarm_disk::write_atomic_nosync(path, 0o600, id.as_bytes())?;
    Ok(id)
}

fn decode_stamp(bytes: &[u8]) -> Option<u64> {
    checksum::strip(bytes)?.try_into().ok().map(u64::from_le_bytes)
}

fn decode_version(bytes: &[u8]) -> Option<StateVersion> {
    StateVersion::decode(checksum::strip(bytes)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session_state::Connection;
    use crate::tasks::store::TaskStore;

    #[tokio::test(start_paused = true)]
    async fn stamp_catches_up_with_the_clock_only_in_a_new_session() {
        let dir = tempfile::tempdir().unwrap();
        let queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
        let task = Task { id: "db".into(), volumes: vec![Default::default()], ..Task::default() };
        let state = TaskState::Running.into();
        queue.record(&task, swarm_api::TaskStatus { state, ..Default::default() });

        let channel = tonic::transport::Endpoint::from_static("http://127.0.0.1:1").connect_lazy();
        let connection =
            Connection { channel, manager_addr: String::new(), session_id: "1".into() };
        let session =
            watch::Sender::new(SessionState { connection: Some(connection), ..Default::default() });

        let machine = Arc::new(LocalMachine::open(dir.path(), dir.path()).unwrap());
        let mut stamps = machine.watch_stamp();
        tokio::spawn(machine.clone().advance_stamp(session.subscribe(), queue));
        let first = *stamps.wait_for(|stamp| *stamp != 0).await.unwrap();

        // The machine is restored with the memory that it had an hour ago.
        let old = first - 3600;
        machine.stamp.send_replace(old);
        assert_eq!(*stamps.wait_for(|stamp| *stamp != old).await.unwrap(), old + 1);

        session.send_modify(|state| state.connection.as_mut().unwrap().session_id = "2".into());
        assert!(*stamps.wait_for(|stamp| *stamp != old + 1).await.unwrap() >= first);
    }

    #[tokio::test]
    async fn only_the_boot_id_is_lost_in_a_reboot() {
        let [state, run, empty_run] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let first = LocalMachine::open(state.path(), run.path()).unwrap();
        first.write_next_stamp(0).await.unwrap();
        first.record_rejection("a clone").await;

        let restarted = LocalMachine::open(state.path(), run.path()).unwrap();
        assert_eq!(restarted.describe(), first.describe());

        let rebooted = LocalMachine::open(state.path(), empty_run.path()).unwrap();
        assert_ne!(rebooted.boot_id, first.boot_id);
        assert_eq!(rebooted.stamp(), first.stamp());
        assert!(rebooted.is_clone());
    }

    #[test]
    fn stamp_follows_the_last_write_of_a_task() {
        let user = |state: TaskState| {
            let status = swarm_api::TaskStatus { state: state.into(), ..Default::default() };
            let volumes = vec![Default::default()];
            [Arc::new(Task { id: "db".into(), status: Some(status), volumes, ..Task::default() })]
        };
        let [waiting, running, stopped] =
            [TaskState::Ready, TaskState::Running, TaskState::Shutdown].map(user);

        assert!(!may_have_written(&[], &waiting));
        assert!(may_have_written(&running, &stopped));
        assert!(may_have_written(&[], &stopped), "it ran between two stamps");
        assert!(!may_have_written(&stopped, &stopped));
    }

    #[test]
    fn only_a_new_session_lowers_the_seen_version() {
        let dir = tempfile::tempdir().unwrap();
        let machine = LocalMachine::open(dir.path(), dir.path()).unwrap();
        let version =
            |index| StateVersion { index, heartbeat_index: index, ..StateVersion::default() };

        machine.record_seen_version("first", version(50));
        machine.record_seen_version("first", version(40));
        assert_eq!(machine.seen_version(), Some(version(50)));

        machine.record_seen_version("second", version(30));
        assert_eq!(machine.seen_version(), Some(version(30)));
    }

    #[tokio::test(start_paused = true)]
    async fn seen_version_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Arc::new(LocalMachine::open(dir.path(), dir.path()).unwrap());
        let machine = open();
        assert_eq!(machine.seen_version(), None);

        let version = StateVersion {
            index: 50,
            term_start: 10,
            recovery_id: 7,
            term_checksum: Some(3),
            heartbeat_index: 45,
        };
        machine.record_seen_version("first", version);
        let cancel = CancellationToken::new();
        cancel.cancel();
        machine.store_seen_version(cancel).await;

        assert_eq!(open().seen_version(), Some(version));
    }

    #[test]
    fn damaged_stamp_is_unknown() {
        let mut bytes = checksum::append(&7_u64.to_le_bytes());
        assert_eq!(decode_stamp(&bytes), Some(7));
        assert_eq!(decode_stamp(&bytes[..9]), None);
        bytes[0] = 6;
        assert_eq!(decode_stamp(&bytes), None);
    }
}
