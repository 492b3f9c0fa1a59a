//! Finds what uses most of the disk, while it is short of space. That reads every directory, so it
//! runs in the background and `doctor` reports the last result.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use swarm_api::DiskPressure;
use swarm_api::disk_pressure::Level;
use swarm_disk::DiskSpace;
use swarm_engine::{CACHE_MOUNT_DIR, Engine, LOG_ARCHIVE_DIR, dir_size};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// Minimum pause between surveys.
const MIN_PAUSE: Duration = Duration::from_secs(15);
/// Ratio of the pause to the duration of a survey, which limits the load on a disk with many files.
const PAUSE_FACTOR: u32 = 20;

/// Data on the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Consumer {
    pub kind: Kind,
    pub bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    Images,
    BuildCache,
    /// The logs of removed tasks.
    ArchivedLogs,
    /// The log of the container with this name.
    Log(String),
    /// The files that the container with this name has written outside volumes.
    Container(String),
    LocalVolume(String),
    ManagedVolume(String),
    /// Snapshots, standby copies, and the retained data of removed or moved volumes.
    VolumeCopies,
    /// The rest of the state directory, such as the cluster's state and history.
    State,
    /// Everything outside the state directory.
    OtherFiles,
}

/// Publishes the largest consumer whenever the disk is under pressure.
pub(crate) async fn run(
    engine: Engine,
    mut pressure: watch::Receiver<DiskPressure>,
    largest: watch::Sender<Option<Consumer>>,
) {
    while pressure.wait_for(|disk| disk.level() != Level::None).await.is_ok() {
        let start = Instant::now();
        let consumers = survey(&engine).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to measure disk usage");
            Vec::new()
        });
        largest.send_replace(consumers.into_iter().max_by_key(|consumer| consumer.bytes));

        // A result must not outlive its pressure, or it would be reported for the next one.
        tokio::select! {
            () = sleep(MIN_PAUSE.max(start.elapsed() * PAUSE_FACTOR)) => {}
            () = wait_for_relief(&mut pressure) => drop(largest.send_replace(None)),
        }
    }
}

async fn wait_for_relief(pressure: &mut watch::Receiver<DiskPressure>) {
    // The sender is dropped only when the daemon stops.
    let _ = pressure.wait_for(|disk| disk.level() == Level::None).await;
}

async fn survey(engine: &Engine) -> io::Result<Vec<Consumer>> {
    let steps = engine.images().step_usage().await.map_err(io::Error::other)?;
    let step_bytes = steps.iter().filter(|step| !step.is_shared).map(|step| step.size).sum();

    let copies = engine.volumes().copies().await.map_err(io::Error::other)?;
    let managed: BTreeSet<String> = copies.active.into_keys().collect();

    let engine = engine.clone();
    spawn_blocking(move || measure(&engine, step_bytes, &managed)).await?
}

/// `step_bytes` is the part of the image store that only the build cache holds. `managed` has the
/// names of the managed volumes.
fn measure(
    engine: &Engine,
    step_bytes: u64,
    managed: &BTreeSet<String>,
) -> io::Result<Vec<Consumer>> {
    let root = engine.root();
    let space = DiskSpace::measure(root)?;
    // The disk under pressure is the separate one of the cluster's state.
    if space.level() == swarm_disk::Level::Normal {
        return Ok(Vec::new());
    }

    let contexts: u64 = engine.images().contexts().records().iter().map(|c| c.size).sum();
    let mut sizes = vec![
        (Kind::Images, size(&root.join("images")).saturating_sub(step_bytes + contexts)),
        (Kind::BuildCache, step_bytes + contexts + size(&root.join(CACHE_MOUNT_DIR))),
        (Kind::ArchivedLogs, size(&root.join(LOG_ARCHIVE_DIR))),
    ];
    for container in engine.list() {
        let log = size(&container.log_dir());
        let files = size(&container.plan().dir).saturating_sub(log);
        sizes.push((Kind::Log(container.name.clone()), log));
        sizes.push((Kind::Container(container.name.clone()), files));
    }

    let mut copies = 0;
    for volume in std::fs::read_dir(root.join("volumes"))?.flatten() {
        let name = volume.file_name().to_string_lossy().into_owned();
        let bytes = size(&volume.path());
        // No volume's name starts with a dot.
        if name.starts_with('.') {
            copies += bytes;
        } else if managed.contains(&name) {
            sizes.push((Kind::ManagedVolume(name), bytes));
        } else {
            sizes.push((Kind::LocalVolume(name), bytes));
        }
    }
    sizes.push((Kind::VolumeCopies, copies));

    let all = size(root);
    sizes.push((Kind::State, all.saturating_sub(sizes.iter().map(|(_, bytes)| bytes).sum())));
    sizes.push((Kind::OtherFiles, swarm_disk::used_bytes(root)?.saturating_sub(all)));
    Ok(sizes.into_iter().map(|(kind, bytes)| Consumer { kind, bytes }).collect())
}

fn size(dir: &Path) -> u64 {
    dir_size(dir).unwrap_or(0)
}
