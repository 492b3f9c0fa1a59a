//! Stores the time that this node has observed, so that a daemon that starts with a clock that is
//! ahead does not take retained data for expired. See [`Clock::retention_time`].

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use swarm_api::time::UnixTime;
use swarm_controller::clock::{CHECKPOINT_INTERVAL, Checkpoint, Clock, Step};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::state::{StateDir, file};

const FILE: &str = "clock.json";

/// The stored form of a [`Checkpoint`].
#[derive(Serialize, Deserialize)]
struct Stored {
    /// Nanoseconds since the Unix epoch.
    accepted: i64,
    /// The time of the step in the same unit, and its age.
    step: Option<(i64, Duration)>,
}

/// Continues from the stored checkpoint. A node that has none, because it has just joined, relies
/// on the clock of the leader that issued its certificate at `issued_at`.
pub(super) fn resume(state_dir: &StateDir, issued_at: SystemTime) {
    let stored = load(state_dir.root()).unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to read the clock checkpoint");
        None
    });

    let fallback = Checkpoint { accepted: issued_at.into(), step: None };
    Clock::system().resume(stored.unwrap_or(fallback));
}

/// Stores checkpoints until canceled. It finishes a write first, which would otherwise recreate the
/// directory of a node that has left the cluster.
pub(super) async fn store_checkpoints(state_dir: StateDir, cancel: CancellationToken) {
    loop {
        let dir = state_dir.root().to_owned();
        let saved = spawn_blocking(move || save(&dir, Clock::system().checkpoint())).await;
        if let Err(error) = saved.unwrap_or_else(|error| Err(io::Error::other(error))) {
            tracing::warn!(%error, "failed to store the clock checkpoint");
        }

        if cancel.run_until_cancelled(sleep(CHECKPOINT_INTERVAL)).await.is_none() {
            return;
        }
    }
}

fn load(dir: &Path) -> io::Result<Option<Checkpoint>> {
    let Some(bytes) = file::read(&dir.join(FILE))? else { return Ok(None) };
    let Stored { accepted, step } = serde_json::from_slice(&bytes)?;
    let step = step.map(|(time, age)| Step { time: UnixTime::from_nanos(time), age });
    Ok(Some(Checkpoint { accepted: UnixTime::from_nanos(accepted), step }))
}

fn save(dir: &Path, checkpoint: Checkpoint) -> io::Result<()> {
    let Checkpoint { accepted, step } = checkpoint;
    let step = step.map(|step| (step.time.as_nanos(), step.age));
    let stored = Stored { accepted: accepted.as_nanos(), step };
    file::write(dir, FILE, &serde_json::to_vec(&stored)?)
}
