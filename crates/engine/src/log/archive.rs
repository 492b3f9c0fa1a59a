//! Keeps the logs of removed tasks, in `<root>/<service ID>/<container ID>`. All functions that take
//! the archive perform blocking I/O.
//!
//! A log is archived by linking its files, which needs no space and leaves the originals to the log
//! drivers. It is deleted as a whole, and the file `expired` of its service then records its time.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use swarm_disk::{remove_tree, write_atomic_nosync};

use super::Segment;
use crate::{ContainerState, dir_size};

const TASK_FILE: &str = "task";
const EXPIRED_FILE: &str = "expired";
/// Maximum number of logs, which bounds memory and inodes. A job that runs every minute leaves
/// 10,080 in a week.
const MAX_LOGS: u64 = 20_000;
/// Time for which a service without logs is remembered. The node does not learn of its removal.
const SERVICE_RETENTION: Duration = Duration::from_secs(365 * 24 * 3600);

/// The log of one container of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskLog {
    pub container_id: String,
    pub service_id: String,
    pub task_id: String,
    /// 0 for a global task.
    pub slot: u64,
    /// Time of the last write. `None` until the log is archived.
    pub ended_at: Option<SystemTime>,
    /// Disk usage in bytes. 0 until the log is archived.
    pub size: u64,
}

impl TaskLog {
    /// Returns `None` unless the container belongs to a task.
    pub fn of(container: &ContainerState) -> Option<Self> {
        let labels = container.task_labels()?;
        let task_name = labels.get("com.docker.swarm.task.name").map_or("", String::as_str);

        Some(Self {
            container_id: container.id.clone(),
            service_id: labels.get("com.docker.swarm.service.id").cloned().unwrap_or_default(),
            task_id: labels.get("com.docker.swarm.task.id")?.clone(),
            slot: task_name.rsplit('.').nth(1).and_then(|slot| slot.parse().ok()).unwrap_or(0),
            ended_at: None,
            size: 0,
        })
    }
}

/// The archived logs of a node.
pub struct Archive {
    root: PathBuf,
    /// By service ID. Loaded on first use, so that it does not delay the start of the daemon.
    services: OnceLock<Mutex<BTreeMap<String, ServiceLogs>>>,
}

#[derive(Default)]
struct ServiceLogs {
    /// Oldest first.
    logs: VecDeque<TaskLog>,
    expired_before: Option<SystemTime>,
}

impl Archive {
    pub fn new(root: PathBuf) -> Self {
        Self { root, services: OnceLock::new() }
    }

    /// Returns where `log` is archived, or `None` if its service has no valid ID. Does not block.
    pub fn dir(&self, log: &TaskLog) -> Option<PathBuf> {
        let id = &log.service_id;
        let is_valid = !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
        is_valid.then(|| self.root.join(id).join(&log.container_id))
    }

    /// Adds the log in `source`, unless it is empty or already archived.
    pub fn add(&self, mut log: TaskLog, source: &Path) -> io::Result<()> {
        let files = Segment::list(source).into_iter().flat_map(|s| fs::metadata(s.path(source)));
        log.ended_at = files.filter(|file| file.len() > 0).flat_map(|file| file.modified()).max();

        let mut services = self.services().lock();
        let Some(dir) = self.dir(&log).filter(|dir| log.ended_at.is_some() && !dir.exists()) else {
            return Ok(());
        };

        let service = services.entry(log.service_id.clone()).or_default();
        // The original is about to be deleted, so readers must learn that its lines are gone.
        if let Err(error) = store(&mut log, source, &dir) {
            service.expired_before = service.expired_before.max(log.ended_at);
            return Err(error);
        }

        let logs = &mut service.logs;
        logs.insert(logs.partition_point(|other| other.ended_at <= log.ended_at), log);
        Ok(())
    }

    /// Returns the logs that `is_selected` accepts, oldest first for each service.
    pub fn list(&self, is_selected: impl Fn(&TaskLog) -> bool) -> Vec<TaskLog> {
        let services = self.services().lock();
        let logs = services.values().flat_map(|service| &service.logs);
        logs.filter(|log| is_selected(log)).cloned().collect()
    }

    /// Returns the end of the newest log of a service that has been deleted.
    pub fn expired_before(&self, service_id: &str) -> Option<SystemTime> {
        self.services().lock().get(service_id)?.expired_before
    }

    /// Deletes the logs that ended before `cutoff`. While the rest exceeds `max_bytes`, the service
    /// that uses the most loses its oldest log, so that a noisy service displaces only itself.
    pub fn trim(&self, cutoff: SystemTime, max_bytes: u64) -> io::Result<()> {
        // The lock is released between logs, because the removal of containers needs it.
        while self.delete_one(cutoff, max_bytes)? {}

        self.services().lock().retain(|id, service| {
            let is_recent =
                service.expired_before.is_some_and(|at| at + SERVICE_RETENTION > cutoff);
            is_recent || !service.logs.is_empty() || remove_tree(&self.root.join(id)).is_err()
        });
        Ok(())
    }

    /// Deletes all logs and records.
    pub fn clear(&self) -> io::Result<()> {
        let mut services = self.services().lock();
        services.clear();
        remove_tree(&self.root)
    }

    /// Returns `false` if the archive is within its limits.
    fn delete_one(&self, cutoff: SystemTime, max_bytes: u64) -> io::Result<bool> {
        let mut services = self.services().lock();
        let min_size = max_bytes.div_ceil(MAX_LOGS).max(1);
        let size = |service: &ServiceLogs| -> u64 {
            service.logs.iter().map(|log| log.size.max(min_size)).sum()
        };
        let has_old_log = |service: &ServiceLogs| {
            service.logs.front().is_some_and(|log| log.ended_at < Some(cutoff))
        };

        let is_full = services.values().map(size).sum::<u64>() > max_bytes;
        let candidates = services.values_mut().filter(|service| is_full || has_old_log(service));
        let service = candidates.max_by_key(|service| (has_old_log(service), size(service)));
        let Some(service) = service else { return Ok(false) };
        let Some(log) = service.logs.pop_front() else { return Ok(false) };

        service.expired_before = service.expired_before.max(log.ended_at);
        let dir = self.root.join(&log.service_id);
        let record = serde_json::to_vec(&service.expired_before)?;
        // The log is deleted even if the disk is too full for the record.
        let recorded = write_atomic_nosync(&dir.join(EXPIRED_FILE), 0o600, &record);
        remove_tree(&dir.join(&log.container_id))?;
        recorded.map(|()| true)
    }

    fn services(&self) -> &Mutex<BTreeMap<String, ServiceLogs>> {
        self.services.get_or_init(|| {
            let load =
                |dir: PathBuf| Some((dir.file_name()?.to_str()?.to_owned(), self.load(&dir)));
            Mutex::new(subdirectories(&self.root).filter_map(load).collect())
        })
    }

    /// Loads the logs of a service, and deletes those that a crash has left incomplete.
    fn load(&self, dir: &Path) -> ServiceLogs {
        let mut logs = Vec::new();
        for path in subdirectories(dir) {
            let record = match fs::read(path.join(TASK_FILE)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    tracing::warn!(%error, "failed to read archived log {}", path.display());
                    continue;
                }
                record => record.unwrap_or_default(),
            };

            match serde_json::from_slice::<TaskLog>(&record) {
                Ok(log) if self.dir(&log).as_ref() == Some(&path) => logs.push(log),
                _ => drop(remove_tree(&path)),
            }
        }
        logs.sort_by_key(|log| log.ended_at);

        let record = fs::read(dir.join(EXPIRED_FILE)).unwrap_or_default();
        ServiceLogs { logs: logs.into(), expired_before: serde_json::from_slice(&record).ok() }
    }
}

/// Creates `dir` with the files of `source`, and sets the size of `log`.
fn store(log: &mut TaskLog, source: &Path, dir: &Path) -> io::Result<()> {
    // Readers switch to the directory as soon as it exists, so it must be complete by then.
    let staged = dir.with_extension("new");
    remove_tree(&staged)?;
    DirBuilder::new().recursive(true).mode(0o700).create(&staged)?;

    let mut fill = || -> io::Result<()> {
        link_files(source, &staged)?;
        log.size = dir_size(&staged)?;
        write_atomic_nosync(&staged.join(TASK_FILE), 0o600, &serde_json::to_vec(&*log)?)?;
        fs::rename(&staged, dir)
    };
    let result = fill();
    if result.is_err() {
        remove_tree(&staged)?;
    }
    result
}

fn link_files(source: &Path, target: &Path) -> io::Result<()> {
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        match fs::hard_link(entry.path(), target.join(entry.file_name())) {
            // A log driver has renamed its temporary file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // The containers are on a separate filesystem.
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                fs::copy(entry.path(), target.join(entry.file_name()))?;
            }
            result => result?,
        }
    }
    Ok(())
}

fn subdirectories(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir())
}
