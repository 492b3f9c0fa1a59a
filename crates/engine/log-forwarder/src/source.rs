//! The local log of a container, which is retained after the container's removal until it has been
//! delivered.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use swarm_engine::log::{Batch, Cursor, Position, Segment};
use tokio::sync::watch;

use crate::origin::Origin;

/// File in the directory of a retained log that describes the container.
const ORIGIN_FILE: &str = "origin.json";

/// Lifecycle of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogPhase {
    /// The log may grow.
    Running,
    /// The log does not grow unless the container is started again.
    Stopped,
    /// The container was removed.
    Removed,
    /// The log is deleted without being delivered.
    Expired,
}

/// The progress of a follower.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// Position of the next line to send.
    pub position: Position,
    /// Number of records that have been sent or counted as dropped.
    pub accounted: u64,
    /// Time of the oldest line to send, in nanoseconds since the Unix epoch.
    pub since: u64,
}

/// The log of a container. The methods that access its files perform blocking I/O.
pub struct Source {
    pub id: String,
    pub phase: watch::Sender<LogPhase>,
    origin: Mutex<Arc<Origin>>,
    /// Locked during every access, because the directory moves when the container is removed.
    dir: Mutex<PathBuf>,
}

impl Source {
    pub fn new(origin: Origin, dir: PathBuf, phase: LogPhase) -> Self {
        Self {
            id: origin.id.clone(),
            phase: watch::Sender::new(phase),
            origin: Mutex::new(Arc::new(origin)),
            dir: Mutex::new(dir),
        }
    }

    /// Loads a retained log.
    pub fn load(dir: PathBuf) -> io::Result<Self> {
        let origin = serde_json::from_slice(&fs::read(dir.join(ORIGIN_FILE))?)?;
        Ok(Self::new(origin, dir, LogPhase::Removed))
    }

    pub fn origin(&self) -> Arc<Origin> {
        self.origin.lock().clone()
    }

    pub fn set_origin(&self, origin: Origin) {
        *self.origin.lock() = Arc::new(origin);
    }

    /// Changes the phase. A removal is final.
    pub fn set_phase(&self, new: LogPhase) {
        self.phase.send_modify(|phase| {
            *phase = if *phase >= LogPhase::Removed { new.max(*phase) } else { new };
        });
    }

    pub fn read(&self, cursor: &mut Cursor, max_bytes: u64) -> io::Result<Batch> {
        cursor.read_batch(&self.dir.lock(), max_bytes)
    }

    /// Returns the size of the log in bytes.
    pub fn size(&self) -> u64 {
        let dir = self.dir.lock();
        let files =
            Segment::list(&dir).into_iter().flat_map(|segment| fs::metadata(segment.path(&dir)));
        files.map(|metadata| metadata.len()).sum()
    }

    /// Moves the log into `parent`, so that it is not deleted with its container.
    pub fn retain(&self, parent: &Path) -> io::Result<()> {
        let mut dir = self.dir.lock();
        let target = parent.join(&self.id);
        fs::rename(&*dir, &target)?;
        *dir = target;

        let origin = serde_json::to_vec(&*self.origin())?;
        swarm_disk::write_atomic_nosync(&dir.join(ORIGIN_FILE), 0o600, &origin)
    }

    pub fn delete(&self) -> io::Result<()> {
        swarm_disk::remove_tree(&self.dir.lock())
    }

    /// Loads the checkpoint of the follower `name`, or creates one that precedes all lines from
    /// `since` on.
    pub fn load_checkpoint(&self, name: &str, since: u64) -> Checkpoint {
        let dir = self.dir.lock();
        let data = fs::read(checkpoint_path(&dir, name)).unwrap_or_default();
        if let Ok(stored) = serde_json::from_slice::<Checkpoint>(&data)
            && stored.since == since
        {
            return stored;
        }

        // Lines that were rotated before the follower had to send them do not count as dropped.
        let is_older = self.origin().created_at < since;
        let position = if is_older { Position::oldest(&dir) } else { Position::START };
        Checkpoint { position, accounted: position.record, since }
    }

    /// Stores a checkpoint. It is not synced, because losing it only causes lines to be sent again.
    pub fn store_checkpoint(&self, name: &str, checkpoint: &Checkpoint) -> io::Result<()> {
        let dir = self.dir.lock();
        let data = serde_json::to_vec(checkpoint)?;
        swarm_disk::write_atomic_nosync(&checkpoint_path(&dir, name), 0o600, &data)
    }
}

fn checkpoint_path(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.cursor"))
}
