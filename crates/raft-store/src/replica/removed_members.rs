//! Recently removed members. Their RPCs are rejected immediately, even if this replica has not
//! applied the node's demotion yet.
//!
//! Entries expire, because the store eventually reflects the demotion and a member may rejoin with
//! the same ID.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::member::Member;

/// Retention period, much longer than a follower needs to apply its log.
const RETENTION: Duration = Duration::from_secs(60);

/// Removal time of each member, by Raft ID.
#[derive(Default)]
pub(super) struct RemovedMembers(Mutex<HashMap<u64, Instant>>);

impl RemovedMembers {
    /// Records the members that are in `before` but not in `after`.
    pub(super) fn record_removals(&self, before: &[Member], after: &[Member]) {
        let mut removed = self.0.lock();
        removed
            .retain(|id, removed_at| removed_at.elapsed() < RETENTION && !has_member(after, *id));
        let departed = before.iter().filter(|m| !has_member(after, m.raft_id));
        removed.extend(departed.map(|m| (m.raft_id, Instant::now())));
    }

    /// Returns whether the member was removed recently.
    pub(super) fn contains(&self, raft_id: u64) -> bool {
        let removed = self.0.lock();
        removed.get(&raft_id).is_some_and(|removed_at| removed_at.elapsed() < RETENTION)
    }
}

fn has_member(group: &[Member], raft_id: u64) -> bool {
    group.iter().any(|member| member.raft_id == raft_id)
}

#[cfg(test)]
mod tests {
    use swarm_api::id::IdBuf;

    use super::*;

    fn group(ids: &[u64]) -> Vec<Member> {
        ids.iter()
            .map(|id| Member { raft_id: *id, node_id: IdBuf::new("m"), addr: String::new() })
            .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn removal_expires_on_rejoin_or_timeout() {
        let removed = RemovedMembers::default();
        removed.record_removals(&group(&[1, 2, 3]), &group(&[1]));
        assert!(
            removed.contains(2)
                && removed.contains(3)
                && !removed.contains(1)
                && !removed.contains(9)
        );
        removed.record_removals(&group(&[1]), &group(&[1, 3]));
        assert!(removed.contains(2) && !removed.contains(3));
        tokio::time::advance(RETENTION).await;
        assert!(!removed.contains(2));
    }
}
