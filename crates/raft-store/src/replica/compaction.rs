//! Keeps the log on disk within its limits, also where entries are so large that counting them is not enough.
//!
//! The library makes a snapshot after so many entries and purges what it covers but for some. This
//! adds: earlier, and fewer, if the cluster's settings say so; also after so many bytes; and what was
//! kept goes too if it is too large.

use tokio::sync::watch;

use crate::raft::consensus::Consensus;
use crate::raft::log::Log;
use crate::raft::snapshot::SnapshotFile;

/// How long the log may become, in entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLimits {
    /// Entries after which a snapshot is made; no more than [`ReplicaConfig`](crate::replica::ReplicaConfig) says.
    pub snapshot_every: u64,
    /// Entries kept behind a snapshot, for followers that lag a little; at most [`LogLimits::MOST_KEPT`].
    pub retained_entries: u64,
}

impl LogLimits {
    /// Opening the log reads all of it.
    pub const MAX_RETAINED: u64 = 10_000;
}

/// Bounds the log, by entries and by bytes.
pub(super) struct Compactor {
    pub(super) log: Log,
    pub(super) snapshot: SnapshotFile,
    /// Bytes of entries that call for a snapshot.
    pub(super) bytes: u64,
    pub(super) limits: watch::Receiver<LogLimits>,
}

impl Compactor {
    /// Asks for a snapshot, or a purge, if it is time. On a full disk that is earlier.
    pub(super) async fn compact(&self, consensus: &Consensus, is_full: bool) {
        self.compact_by_count(consensus).await;
        let bytes =
            if is_full { self.bytes.min(self.log.max_bytes_when_full()) } else { self.bytes };
        // The usual case, without a look at the disk.
        if self.log.bytes_after(None) <= bytes {
            return;
        }
        let allowed = if is_full { bytes } else { bytes.max(self.snapshot.bytes()) };
        let snapshot = consensus.metrics().snapshot.map(|log_id| log_id.index);
        let trigger = consensus.raft.trigger();
        // An error says that the core has stopped: `follow` sees that too.
        if self.log.bytes_after(snapshot) > allowed {
            let _ = trigger.snapshot().await;
        } else if let (Some(excess), Some(snapshot)) = (self.log.purge_index(2 * allowed), snapshot)
        {
            let _ = trigger.purge_log(excess.min(snapshot)).await;
        }
    }
    async fn compact_by_count(&self, consensus: &Consensus) {
        let LogLimits { snapshot_every, retained_entries } = *self.limits.borrow();
        let metrics = consensus.metrics();
        let snapshot = metrics.snapshot.map_or(0, |log_id| log_id.index);
        let applied = metrics.last_applied.map_or(0, |log_id| log_id.index);
        let covered = snapshot.saturating_sub(retained_entries);
        // An error says that the core has stopped: `follow` sees that too.
        if applied.saturating_sub(snapshot) >= snapshot_every {
            let _ = consensus.raft.trigger().snapshot().await;
        } else if covered > self.log.purged().unwrap_or_default() {
            let _ = consensus.raft.trigger().purge_log(covered).await;
        }
    }
}
