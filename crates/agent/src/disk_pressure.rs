//! Monitors free disk space. Logs a warning before a disk fills up, reports disk pressure to the
//! managers through the agent, and maintains the space reserved for critical writes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swarm_api::DiskPressure;
use swarm_api::disk_pressure;
use swarm_disk::{DiskSpace, Level, refill};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Polling interval. Short enough to detect a disk filling at 100 MB/s before it is full.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Under pressure, the free space is reported again once it has changed by more than the reported
/// amount divided by this number (25%).
const FREE_SPACE_CHANGE_DIVISOR: u64 = 4;

/// Monitors the filesystems of `dirs` until canceled. The receiver reports the filesystem under the
/// most pressure.
pub fn monitor(dirs: Vec<PathBuf>, cancel: CancellationToken) -> watch::Receiver<DiskPressure> {
    let (sender, receiver) = watch::channel(DiskPressure::default());
    tokio::spawn(async move {
        let mut reported: Option<DiskSpace> = None;
        loop {
            let dirs = dirs.clone();
            match tokio::task::spawn_blocking(move || check_disks(&dirs)).await {
                Ok(Ok(Some(space))) if should_report(reported.as_ref(), &space) => {
                    log_change(reported.as_ref(), &space);
                    sender.send_replace(to_proto(&space));
                    reported = Some(space);
                }
                Ok(Err(error)) => {
                    report_unwritable(&sender, &error);
                    reported = None;
                }
                _ => {}
            }

            if cancel.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
                return;
            }
        }
    });
    receiver
}

/// A filesystem that accepts no writes.
#[derive(Debug, thiserror::Error)]
#[error("nothing can be written to {}: {cause}", .dir.display())]
pub(crate) struct Unwritable {
    dir: PathBuf,
    cause: std::io::Error,
}

/// Detects that the filesystem of `dir` is read-only or has shut down. Performs blocking I/O.
pub(crate) fn find_write_fault(dir: &Path) -> std::io::Result<Option<Unwritable>> {
    let fault = swarm_disk::find_write_fault(dir)?;
    Ok(fault.map(|cause| Unwritable { dir: dir.to_owned(), cause }))
}

/// Reports the disk as full, so that the node gets no new tasks, images or volumes.
fn report_unwritable(sender: &watch::Sender<DiskPressure>, error: &Unwritable) {
    let level = disk_pressure::Level::Full.into();
    let pressure = DiskPressure { level, available: error.to_string() };

    if *sender.borrow() != pressure {
        tracing::error!(%error, "disk has failed; rejecting new tasks");
        sender.send_replace(pressure);
    }
}

/// Refills the space reserved for critical writes on each filesystem, where possible, and returns
/// the free space of the fullest one.
fn check_disks(dirs: &[PathBuf]) -> Result<Option<DiskSpace>, Unwritable> {
    let mut disks = BTreeMap::new(); // One directory per device.
    for dir in dirs {
        // A check that cannot run is no reason to reject tasks.
        if let Ok(Some(fault)) = find_write_fault(dir) {
            return Err(fault);
        }

        // Skip a directory that does not exist yet. It will be created on the filesystem of another
        // entry, or mounted before use.
        if let Ok(metadata) = dir.metadata() {
            disks.entry(metadata.dev()).or_insert(dir);
        }
    }

    for dir in disks.values() {
        if let Err(error) = refill(dir) {
            tracing::debug!(
                dir = %dir.display(), %error,
                "failed to refill disk reserve"
            );
        }
    }

    // Choose the highest level of pressure and, within that level, the fewest free bytes.
    let spaces = disks.into_values().filter_map(|dir| DiskSpace::measure(dir).ok());
    Ok(spaces.min_by_key(|space| (Reverse(space.level()), space.free_bytes)))
}

/// Returns whether the pressure level changed or, under pressure, the free space changed by more
/// than 25% since the last report.
fn should_report(reported: Option<&DiskSpace>, space: &DiskSpace) -> bool {
    let Some(reported) = reported else { return true };
    if reported.level() != space.level() {
        return true;
    }

    let change = space.free_bytes.abs_diff(reported.free_bytes);
    let is_significant = change > reported.free_bytes / FREE_SPACE_CHANGE_DIVISOR;
    space.level() > Level::Normal && is_significant
}

fn to_proto(space: &DiskSpace) -> DiskPressure {
    let level = match space.level() {
        Level::Normal => return DiskPressure::default(),
        Level::Warning => disk_pressure::Level::Warning,
        Level::Critical => disk_pressure::Level::Critical,
        Level::Full => disk_pressure::Level::Full,
    };
    DiskPressure { level: level.into(), available: space.to_string() }
}

fn log_change(reported: Option<&DiskSpace>, space: &DiskSpace) {
    let previous = reported.map_or(Level::Normal, DiskSpace::level);
    match space.level() {
        level if level == previous => {}
        Level::Normal => tracing::info!(available = %space, "disk pressure cleared"),
        Level::Warning => tracing::warn!(available = %space, "disk space is low"),
        Level::Critical => {
            tracing::warn!(
                available = %space,
                "disk space is critically low; rejecting images and container logs"
            );
        }
        Level::Full => tracing::error!(available = %space, "disk is full; rejecting all new data"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(free: u64) -> DiskSpace {
        DiskSpace {
            dir: "/x".into(),
            free_bytes: free << 20,
            total_bytes: 1 << 40,
            free_inodes: 0,
            total_inodes: 0,
        }
    }

    #[test]
    fn reports_level_changes_and_large_differences() {
        assert!(should_report(None, &space(9000)));
        assert!(
            !should_report(Some(&space(9000)), &space(3000)),
            "changes without pressure should not be reported"
        );
        assert!(should_report(Some(&space(9000)), &space(1500)));
        assert!(!should_report(Some(&space(1500)), &space(1400)));
        assert!(should_report(Some(&space(1500)), &space(1000)));
    }

    #[test]
    fn message_is_empty_without_pressure() {
        assert_eq!(to_proto(&space(9000)), DiskPressure::default());
        let critical = to_proto(&space(120));
        assert_eq!(
            (critical.level(), critical.available.as_str()),
            (disk_pressure::Level::Critical, "125 MB left on /x")
        );
    }
}
