//! Pauses eviction when most nodes fall silent together.
//!
//! The likely cause is then the leader or its network, and the tasks are still running. Replacing
//! them would crowd them onto the few remaining nodes, and stop the originals when the fault ends.
//! The nodes are still marked down, after a short grace period, so load balancers avoid them.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use swarm_api::Node;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_orchestrator::EVICTION_PAUSE;
use swarm_raft_store::{StoreError, View};
use tokio::time::Instant;

use crate::{DispatchError, Shared};

/// Time for which a node that was marked down counts as failing together with the next one.
const CORRELATION_WINDOW: Duration = Duration::from_secs(10);

/// Returns whether more than half of the nodes, and at least two, have just failed. `silent` are
/// those that are missing heartbeats but are not marked down yet. Nodes that have long been down
/// count on neither side.
pub(crate) fn is_mass_failure(view: &View, silent: &HashSet<IdBuf<Node>>, now: UnixTime) -> bool {
    let mut failed = 0;
    let mut responsive = 0;
    for node in view.all::<Node>() {
        if node.is_down() {
            // The other nodes of a paused failure can have a much longer grace period.
            let is_recent = node.is_eviction_paused() || time_down(node, now) < CORRELATION_WINDOW;
            failed += usize::from(is_recent);
        } else if silent.contains(node.id()) {
            failed += 1;
        } else {
            responsive += 1;
        }
    }
    failed >= 2 && failed > responsive
}

fn time_down(node: &Node, now: UnixTime) -> Duration {
    let since = node.status.as_ref().and_then(|status| status.since.as_ref());
    now.saturating_duration_since(since.map_or(UnixTime::EPOCH, UnixTime::from))
}

/// The times at which this leader first saw each node paused.
#[derive(Default)]
pub(crate) struct Pauses(HashMap<IdBuf<Node>, Instant>);

impl Pauses {
    /// Resumes eviction for the nodes whose pause is over. Either clock can end it: the wall clock
    /// may step back, and the monotonic one starts again with each leader. A forward step cannot.
    pub(crate) async fn end_expired(&mut self, shared: &Shared) -> Result<(), DispatchError> {
        let view = shared.store.view();
        let now = shared.clock.retention_time();
        self.0.retain(|id, _| is_paused(&view, id));

        let mut expired = Vec::new();
        for node in view.all::<Node>().filter(|node| node.is_eviction_paused()) {
            let seen_at = self.0.entry(node.id().to_owned()).or_insert_with(Instant::now);
            if seen_at.elapsed().max(time_down(node, now)) >= EVICTION_PAUSE {
                expired.push(node.id().to_owned());
            }
        }
        if expired.is_empty() {
            return Ok(());
        }

        let written = shared.store.transact(shared.clock.now(), |tx| {
            for id in &expired {
                let Some(mut node) = tx.view().get::<Node>(id).cloned() else { continue };
                node.status.get_or_insert_default().eviction_paused = false;
                tx.update(node)?;
            }
            Ok::<(), StoreError>(())
        });
        match written.await {
            Ok(()) => {
                tracing::warn!(nodes = ?expired, "nodes did not return; evicting their tasks")
            }
            Err(error) if error.is_leadership_lost() => return Err(DispatchError::Store(error)),
            Err(error) => tracing::warn!(%error, "failed to resume eviction"),
        }
        Ok(())
    }
}

fn is_paused(view: &View, id: &Id<Node>) -> bool {
    view.get::<Node>(id).is_some_and(Node::is_eviction_paused)
}
