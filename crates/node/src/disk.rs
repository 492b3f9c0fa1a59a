//! Watches how much room the disks of this node have left: logs a warning before they are full, tells the managers through the
//! agent, and keeps the reserve for writes that must not fail.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use swarm_api::DiskPressure;
use swarm_api::disk_pressure;
use swarm_disk::{DiskSpace, Level, refill};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Time between two looks at the disks: short enough to see a disk that fills by 100 MB a second before it is full.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Watches the disks of these folders until cancelled. The receiver has the room of the disk with the least.
pub fn watch(dirs: Vec<PathBuf>, cancel: CancellationToken) -> watch::Receiver<DiskPressure> {
    let (sender, receiver) = watch::channel(DiskPressure::default());
    tokio::spawn(async move {
        let mut reported: Option<DiskSpace> = None;
        loop {
            let dirs = dirs.clone();
            let fullest =
                tokio::task::spawn_blocking(move || check_disks(&dirs)).await.ok().flatten();
            if let Some(space) = fullest.filter(|space| should_report(reported.as_ref(), space)) {
                log_change(reported.as_ref(), &space);
                sender.send_replace(to_proto(&space));
                reported = Some(space);
            }
            if cancel.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
                return;
            }
        }
    });
    receiver
}

/// The room of the fullest disk. Refills reserves where there is room again.
fn check_disks(dirs: &[PathBuf]) -> Option<DiskSpace> {
    let mut disks = BTreeMap::new();
    for dir in dirs {
        // A folder that does not exist yet will be on the disk of another one, or be mounted before it is used.
        if let Ok(metadata) = dir.metadata() {
            disks.entry(metadata.dev()).or_insert(dir);
        }
    }
    for dir in disks.values() {
        if let Err(error) = refill(dir) {
            tracing::debug!(
                dir = %dir.display(), %error,
                "could not refill the reserve of a disk"
            );
        }
    }
    let spaces = disks.into_values().filter_map(|dir| DiskSpace::measure(dir).ok());
    spaces.min_by_key(|space| (Reverse(space.level()), space.free))
}

/// Tells of another level, or of a quarter less or more than was told last, not of every byte.
fn should_report(reported: Option<&DiskSpace>, space: &DiskSpace) -> bool {
    let Some(reported) = reported else { return true };
    let changed = space.free.abs_diff(reported.free) > reported.free / 4;
    reported.level() != space.level() || (space.level() > Level::Normal && changed)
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
        Level::Normal => tracing::info!(available = %space, "the disk has room again"),
        Level::Warning => tracing::warn!(available = %space, "the disk is filling up"),
        Level::Critical => {
            tracing::warn!(
                available = %space,
                "the disk is short of room: images and container logs are refused"
            );
        }
        Level::Full => {
            tracing::error!(available = %space, "the disk is full: everything new is refused")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(free: u64) -> DiskSpace {
        DiskSpace { dir: "/x".into(), free: free << 20, total: 1 << 40, inodes_free: 0, inodes: 0 }
    }

    #[test]
    fn reports_level_changes_and_large_differences() {
        assert!(should_report(None, &space(9000)));
        assert!(!should_report(Some(&space(9000)), &space(3000)), "nobody has to care");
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
