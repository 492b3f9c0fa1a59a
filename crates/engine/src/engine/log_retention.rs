//! The logs of tasks beyond the life of their containers, and the budget of all logs.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use swarm_disk::DiskSpace;
use tokio::sync::watch;

use super::Engine;
use crate::image_gc::Watermarks;
use crate::log::archive::{Archive, TaskLog};
use crate::log::reader::{self, Lines, Location};
use crate::log::{LogOptions, LogSearch, Segment};
use crate::plan::file;
use crate::{ContainerState, dir_size};

/// Limits for the logs of a node.
#[derive(Debug, Clone, Copy)]
pub struct LogRetention {
    /// Time after its last line at which the log of a removed task is deleted.
    pub max_age: Duration,
    /// Percentage of the disk's size.
    pub budget_percent: u8,
}

impl Engine {
    /// Returns the logs of removed tasks.
    pub fn log_archive(&self) -> &Archive {
        &self.inner.log_archive
    }

    /// Returns the directories of a task's log.
    pub fn log_location(&self, log: &TaskLog) -> Location {
        let dir = self.container_dir(&log.container_id).join(file::LOG);
        Location { dir, archived: self.log_archive().dir(log) }
    }

    /// Like [`Self::logs`], whether or not the container still exists.
    pub fn task_log(
        &self,
        log: &TaskLog,
        options: LogOptions,
        search: Option<Arc<LogSearch>>,
    ) -> Lines {
        let entry = self.table().by_id.get(&log.container_id).cloned();
        let exited = entry.map_or_else(|| watch::channel(true).1, |entry| entry.exited.subscribe());
        reader::read_matching(self.log_location(log), options, search, exited)
    }

    /// Archives the log of a task's container that is being removed. Performs blocking I/O.
    pub(super) fn archive_log(&self, container: &ContainerState) {
        let Some(log) = TaskLog::of(container) else { return };
        // The removal must succeed on a full disk.
        if let Err(error) = self.log_archive().add(log, &container.log_dir()) {
            tracing::warn!(container = container.name, %error, "failed to archive log");
        }
    }

    /// Deletes the logs beyond the limits. Performs blocking I/O.
    ///
    /// Existing containers have size options, which hold while there is disk space. Above the high
    /// watermark, their logs count toward the budget too.
    pub fn trim_logs(&self, retention: LogRetention, watermarks: Watermarks) -> io::Result<()> {
        let space = DiskSpace::measure(&self.inner.config.root)?;
        let mut budget = space.total_bytes / 100 * u64::from(retention.budget_percent);
        if watermarks.is_high(&space) {
            let archived: u64 = self.log_archive().list(|_| true).iter().map(|log| log.size).sum();
            let allowed = budget - archived.min(budget / 2);
            budget -= self.trim_container_logs(allowed)?.min(allowed);
        }

        let cutoff = SystemTime::now().checked_sub(retention.max_age);
        self.log_archive().trim(cutoff.unwrap_or(SystemTime::UNIX_EPOCH), budget)
    }

    /// Deletes rotated files of the largest logs while all exceed `max_bytes`. Returns the
    /// remaining size.
    fn trim_container_logs(&self, max_bytes: u64) -> io::Result<u64> {
        let dirs = self.list().into_iter().map(|container| container.log_dir());
        let mut logs: Vec<_> = dirs.map(|dir| (dir_size(&dir).unwrap_or(0), dir)).collect();
        let mut total: u64 = logs.iter().map(|(size, _)| size).sum();

        while total > max_bytes {
            logs.sort();
            let Some((size, dir)) = logs.pop() else { break };
            if let [oldest, _, ..] = Segment::list(&dir)[..] {
                let freed = remove_segment(&dir, oldest)?;
                total = total.saturating_sub(freed);
                logs.push((size.saturating_sub(freed), dir));
            }
        }
        Ok(total)
    }
}

/// Deletes a segment and its `ID-json.log.N` in the container's directory. Returns its size.
fn remove_segment(dir: &Path, segment: Segment) -> io::Result<u64> {
    let path = segment.path(dir);
    let metadata = fs::metadata(&path)?;

    for entry in fs::read_dir(dir.parent().unwrap_or(dir))?.flatten() {
        if entry.metadata().is_ok_and(|other| other.is_file() && other.ino() == metadata.ino()) {
            fs::remove_file(entry.path())?;
        }
    }
    fs::remove_file(path).map(|()| metadata.len())
}
