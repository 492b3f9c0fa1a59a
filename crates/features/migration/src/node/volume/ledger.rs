//! The durable record of the latest move of each volume on this node, and of its finished copies.
//!
//! A service can write to a copy as soon as that has finished. A repeated request, or a delayed one
//! of an earlier move, would replace those writes with outdated data.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::CopySpec;
use crate::node::error::NodeError;

const FILE: &str = "migrated-volumes.json";
/// Maximum number of entries. The one that has changed least recently is dropped.
const MAX_ENTRIES: usize = 4096;

/// The latest move of a volume in a migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    migration_id: String,
    volume: String,
    move_id: String,
    /// The `MigrationSide`s to which the move has finished a copy.
    finished: Vec<i32>,
}

/// The state of a copy in the ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Begun,
    Finished,
}

/// The file with the entries.
pub(super) struct Ledger {
    /// Locked during an update.
    path: Mutex<PathBuf>,
}

impl Ledger {
    pub(super) fn new(dir: &Path) -> Self {
        Self { path: Mutex::new(dir.join(FILE)) }
    }

    /// Records that the copy has reached `stage`, and returns the furthest that it has ever reached.
    /// Fails if a later move has begun.
    pub(super) async fn advance(
        self: &Arc<Self>,
        spec: &CopySpec,
        stage: Stage,
    ) -> Result<Stage, NodeError> {
        let ledger = self.clone();
        let spec = spec.clone();
        let update = spawn_blocking(move || ledger.advance_blocking(&spec, stage));
        update.await.map_err(NodeError::transient)?
    }

    fn advance_blocking(&self, spec: &CopySpec, stage: Stage) -> Result<Stage, NodeError> {
        let path = self.path.lock();
        let failure = |error: io::Error| {
            NodeError::Permanent(format!("failed to update {}: {error}", path.display()))
        };

        let stored = read(&path).map_err(failure)?;
        let mut entries = stored.clone();
        let reached = advance(&mut entries, spec, stage)?;
        if entries != stored {
            write(&path, &entries).map_err(failure)?;
        }
        Ok(reached)
    }
}

fn read(path: &Path) -> io::Result<Vec<Entry>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}

fn write(path: &Path, entries: &[Entry]) -> io::Result<()> {
    swarm_disk::write_atomic(path, 0o600, &serde_json::to_vec(entries)?).map(drop)
}

fn advance(entries: &mut Vec<Entry>, spec: &CopySpec, stage: Stage) -> Result<Stage, NodeError> {
    let is_for_volume =
        |entry: &Entry| entry.migration_id == spec.migration_id && entry.volume == spec.name();
    let destination = i32::from(spec.destination);

    let mut finished = match entries.iter().find(|entry| is_for_volume(entry)) {
        Some(latest) if latest.move_id > spec.move_id => return Err(spec.superseded_error()),
        Some(latest) if latest.move_id == spec.move_id => latest.finished.clone(),
        _ => Vec::new(),
    };
    if finished.contains(&destination) {
        return Ok(Stage::Finished);
    }
    if stage == Stage::Finished {
        finished.push(destination);
    }

    entries.retain(|entry| !is_for_volume(entry));
    entries.push(Entry {
        migration_id: spec.migration_id.clone(),
        volume: spec.name().to_owned(),
        move_id: spec.move_id.clone(),
        finished,
    });
    entries.drain(..entries.len().saturating_sub(MAX_ENTRIES));
    Ok(stage)
}

#[cfg(test)]
mod tests {
    use swarm_api::MigratedVolume;
    use swarm_api::MigrationSide::{self, Cluster, Docker};

    use super::Stage::{Begun, Finished};
    use super::*;

    fn spec(name: &str, move_id: &str, destination: MigrationSide) -> CopySpec {
        let volume = MigratedVolume { name: name.into(), ..MigratedVolume::default() };
        CopySpec { migration_id: "m".into(), move_id: move_id.into(), volume, destination }
    }

    #[test]
    fn finished_copy_is_not_repeated_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let advance =
            |spec: &CopySpec, stage| Ledger::new(dir.path()).advance_blocking(spec, stage);
        let copy = spec("data", "1", Cluster);

        assert_eq!(advance(&copy, Begun), Ok(Begun));
        assert_eq!(advance(&copy, Begun), Ok(Begun));
        assert_eq!(advance(&copy, Finished), Ok(Finished));
        assert_eq!(advance(&spec("data", "1", Docker), Begun), Ok(Begun));
        assert_eq!(advance(&spec("logs", "1", Cluster), Begun), Ok(Begun));
        assert_eq!(advance(&copy, Begun), Ok(Finished));

        // A damaged file is no evidence that the copy has not finished.
        std::fs::write(dir.path().join(FILE), "[").unwrap();
        assert!(advance(&copy, Begun).is_err());
    }

    #[test]
    fn later_move_supersedes_earlier_ones_of_its_migration() {
        let mut entries = Vec::new();
        let earlier = spec("data", "1", Cluster);
        advance(&mut entries, &earlier, Finished).unwrap();

        assert_eq!(advance(&mut entries, &spec("data", "2", Cluster), Begun), Ok(Begun));
        assert_eq!(advance(&mut entries, &earlier, Begun), Err(earlier.superseded_error()));

        let other = CopySpec { migration_id: "other".into(), ..earlier };
        assert_eq!(advance(&mut entries, &other, Begun), Ok(Begun));
    }

    #[test]
    fn oldest_entry_is_dropped() {
        let mut entries = Vec::new();
        for index in 0..=MAX_ENTRIES {
            advance(&mut entries, &spec(&index.to_string(), "1", Cluster), Begun).unwrap();
        }
        assert_eq!((entries.len(), entries[0].volume.as_str()), (MAX_ENTRIES, "1"));
    }
}
