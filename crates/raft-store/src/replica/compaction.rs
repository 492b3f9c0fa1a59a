//! Log compaction by entry count and by size.
//!
//! openraft takes a snapshot after a fixed number of entries, and then *purges* the entries that it
//! covers, except for a fixed number that are *retained* for slow followers. This module applies
//! the lower counts from the cluster settings. It also limits the size in bytes, both of the
//! entries since the last snapshot and of the whole log.

use tokio::sync::watch;

use crate::raft::consensus::Consensus;
use crate::raft::log::Log;
use crate::raft::snapshot::SnapshotFile;

/// The whole log, including the retained entries, may be this many times as large as the entries
/// that trigger a snapshot.
const TOTAL_SIZE_FACTOR: u64 = 2;

/// Limits on the log length, in entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLimits {
    /// Number of entries between snapshots, capped by the value in
    /// [`ReplicaConfig`](crate::replica::ReplicaConfig).
    pub snapshot_interval: u64,
    /// Number of entries retained after a snapshot for slow followers, at most
    /// [`LogLimits::MAX_RETAINED`].
    pub retained_entries: u64,
}

impl LogLimits {
    /// Maximum number of retained entries. It is bounded because the full log is read on open.
    pub const MAX_RETAINED: u64 = 10_000;
}

/// Enforces the entry and size limits of the log.
pub(super) struct Compactor {
    pub(super) log: Log,
    pub(super) snapshot_file: SnapshotFile,
    /// Total entry size in bytes that triggers a snapshot.
    pub(super) snapshot_threshold_bytes: u64,
    pub(super) limits: watch::Receiver<LogLimits>,
}

impl Compactor {
    /// Triggers a snapshot or a purge if a limit is exceeded. The size limit is lower on a full
    /// disk.
    ///
    /// A purge never waits for the next snapshot, because under sustained writes, one can be due
    /// in every round.
    pub(super) async fn compact(&self, consensus: &Consensus, is_disk_full: bool) {
        self.compact_by_count(consensus).await;

        let threshold = if is_disk_full {
            self.snapshot_threshold_bytes.min(self.log.max_bytes_when_full())
        } else {
            self.snapshot_threshold_bytes
        };

        // Fast path that avoids a filesystem access.
        if self.log.total_bytes() <= threshold {
            return;
        }

        // A snapshot rewrites all tables, so it is not worthwhile until the new entries are as
        // large as the last snapshot. On a full disk, bounding the log matters more.
        let max_new_bytes =
            if is_disk_full { threshold } else { threshold.max(self.snapshot_file.size_bytes()) };
        let snapshot_index = consensus.metrics().snapshot.map(|log_id| log_id.index);
        let trigger = consensus.raft.trigger();

        // The triggers fail only if the core has stopped, which `spawn_monitor` handles.
        if self.log.bytes_after(snapshot_index) > max_new_bytes {
            let _ = trigger.snapshot().await;
        }

        // The retained entries can make the log too large. Purge the oldest, but none that the
        // snapshot does not cover.
        if let Some(purge_index) = self.log.purge_index_to_fit(TOTAL_SIZE_FACTOR * max_new_bytes)
            && let Some(snapshot_index) = snapshot_index
        {
            let _ = trigger.purge_log(purge_index.min(snapshot_index)).await;
        }
    }

    async fn compact_by_count(&self, consensus: &Consensus) {
        let LogLimits { snapshot_interval, retained_entries } = *self.limits.borrow();
        let metrics = consensus.metrics();
        let snapshot_index = metrics.snapshot.map_or(0, |log_id| log_id.index);
        let applied = metrics.last_applied.map_or(0, |log_id| log_id.index);

        // A follower that is catching up needs the entries after its snapshot, or it would be sent
        // one snapshot after another. `MAX_RETAINED` and the size limit still apply.
        let mut purge_index = snapshot_index.saturating_sub(retained_entries);
        if let Some(match_index) = lowest_match_index(consensus) {
            purge_index = purge_index.min(match_index);
        }

        // An error means that the core has stopped, which `spawn_monitor` handles.
        if applied.saturating_sub(snapshot_index) >= snapshot_interval {
            let _ = consensus.raft.trigger().snapshot().await;
        }
        if purge_index > self.log.purged_index().unwrap_or_default() {
            let _ = consensus.raft.trigger().purge_log(purge_index).await;
        }
    }
}

/// Returns the last index that all reachable followers have, or `None` if this member has no such
/// followers.
fn lowest_match_index(consensus: &Consensus) -> Option<u64> {
    let match_indexes = consensus.match_indexes();
    let mut followers = consensus.member_states();
    followers.retain(|state| {
        state.reachable && !state.is_leader && state.member.raft_id != consensus.raft_id
    });

    followers.iter().map(|state| *match_indexes.get(&state.member.raft_id).unwrap_or(&0)).min()
}
