//! Notifies each session of the commits that affect its node. A single task serves all sessions and
//! coalesces bursts of commits.
//!
//! A message and its acknowledgment cost the leader more than the changes in it. After a *round* of
//! notifications to many nodes, the next one therefore waits, and covers all commits in between.
//! Otherwise a deployment on a shared network would leave no time for heartbeats.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use swarm_raft_store::{Lagged, Subscription};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::Shared;
use crate::assignments::affected::Affected;
use crate::assignments::pacing::Pacer;
use crate::assignments::stream::latest_http;

/// Maximum number of commits coalesced before sessions are notified.
const MAX_COALESCED_COMMITS: usize = 1000;

/// Number of sessions notified before yielding to other tasks, especially Raft.
const NOTIFY_BATCH_SIZE: usize = 16;

/// Minimum number of nodes in a round for the next round to be delayed.
const MIN_NODES_TO_DELAY: u32 = 100;
/// Delay of the next round for each node in a round. Limits a leader to 2,500 messages per second.
const INTERVAL_PER_NODE: Duration = Duration::from_micros(400);
const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// Notifies the affected sessions of each batch of commits. Runs until dropped.
pub(crate) async fn forward_store_events(shared: &Shared, events: &mut Subscription) {
    let mut pacer = Pacer::default();

    loop {
        // Wait for a commit, or until delayed changes are due.
        let mut event = match pacer.deadline() {
            Some(deadline) => timeout_at(deadline, events.next()).await.ok(),
            None => Some(events.next().await),
        };

        // Merge the commits that are already queued. `event` is `None` if a deadline ended the
        // wait.
        let mut changes = Affected::default();
        for count in 1..=MAX_COALESCED_COMMITS {
            let Some(next) = event else { break };
            let commit = next.unwrap_or_else(|Lagged| Arc::new(events.catch_up()));
            let view = shared.store.view();
            for change in &commit.changes {
                changes.record(&view, change);
            }
            // The last iteration must not take another commit from the queue, because nothing would
            // record it.
            event = if count < MAX_COALESCED_COMMITS { events.next().now_or_never() } else { None };
        }

        // The pacer holds back the changes that can wait, and releases those that are due.
        changes.http = latest_http(shared).take_changes();
        let started_at = Instant::now();
        pacer.pace(&shared.store.view(), &mut changes, started_at);

        let nodes = notify(shared, &changes).await;
        if nodes >= MIN_NODES_TO_DELAY {
            sleep_until(started_at + INTERVAL_PER_NODE.saturating_mul(nodes).min(MAX_INTERVAL))
                .await;
        }
    }
}

/// Notifies the sessions, and returns the number of nodes whose assignments may have changed.
async fn notify(shared: &Shared, changes: &Affected) -> u32 {
    let view = shared.store.view();
    let affected = match changes.nodes() {
        Some(nodes) => nodes.into_iter().filter_map(|id| shared.sessions.get(id)).collect(),
        None => shared.sessions.all(),
    };

    let mut nodes = 0;
    for (number, session) in affected.into_iter().enumerate() {
        if (number + 1).is_multiple_of(NOTIFY_BATCH_SIZE) {
            tokio::task::yield_now().await;
        }
        if changes.affects_session(&session.node_id) {
            session.message_changed.notify_one();
        }

        let scope = changes.scope_for(&view, &session.node_id);
        nodes += u32::from(!scope.is_empty());
        // The returned change number is needed only to wait for the node, which the feed does not.
        let _ = session.queue_changes(scope);
    }

    // Advance the caches so that they do not retain an old view and all of its tasks. If the lock
    // is held, its holder has just advanced them.
    if let Ok(mut cache) = shared.cache.try_lock() {
        cache.advance(&shared.store.view());
    }
    nodes
}
