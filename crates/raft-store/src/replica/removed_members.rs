//! Members that were taken out of the group lately. What they still send is refused at once, though
//! this replica may not have applied yet that their node was demoted.
//!
//! It forgets: in the end the tables tell who is a manager, and a member may come back under its id.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::member::Member;

/// Far longer than a follower takes to apply what it has in its log.
const RETENTION: Duration = Duration::from_secs(60);

/// When which member went, by Raft id.
#[derive(Default)]
pub(super) struct RemovedMembers(Mutex<HashMap<u64, Instant>>);

impl RemovedMembers {
    /// Notes who is no longer there.
    pub(super) fn record(&self, before: &[Member], after: &[Member]) {
        let contains = |group: &[Member], id| group.iter().any(|m| m.raft_id == id);
        let mut removed = self.0.lock();
        removed.retain(|id, removed_at| removed_at.elapsed() < RETENTION && !contains(after, *id));
        let departed = before.iter().filter(|m| !contains(after, m.raft_id));
        removed.extend(departed.map(|m| (m.raft_id, Instant::now())));
    }

    /// Whether this member went lately.
    pub(super) fn contains(&self, raft_id: u64) -> bool {
        let removed = self.0.lock();
        removed.get(&raft_id).is_some_and(|removed_at| removed_at.elapsed() < RETENTION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(ids: &[u64]) -> Vec<Member> {
        ids.iter().map(|id| Member { raft_id: *id, ..Member::default() }).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn removal_expires_on_rejoin_or_timeout() {
        let removed = RemovedMembers::default();
        removed.record(&group(&[1, 2, 3]), &group(&[1]));
        assert!(
            removed.contains(2)
                && removed.contains(3)
                && !removed.contains(1)
                && !removed.contains(9)
        );
        removed.record(&group(&[1]), &group(&[1, 3]));
        assert!(removed.contains(2) && !removed.contains(3));
        tokio::time::advance(RETENTION).await;
        assert!(!removed.contains(2));
    }
}
