//! Remembers the callers that have a valid node certificate, but are neither members nor removed.
//!
//! Managers that are reverted to a snapshot forget the nodes that joined later. Those keep running
//! their tasks, and their rejected calls can be the only evidence of the revert. They are not
//! members, so they cause no write.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::Node;
use swarm_api::id::{Id, IdBuf};
use swarm_raft_store::View;
use tokio::time::Instant;

use super::is_removed;

const MAX_NODES: usize = 100;
/// Time after its last call for which a node is listed. An agent retries more often.
const RETENTION: Duration = Duration::from_secs(60);

/// The recent callers. Clones share them.
#[derive(Clone, Default)]
pub struct UnknownNodes(Arc<Mutex<BTreeMap<IdBuf<Node>, Call>>>);

struct Call {
    time: Instant,
    source: Option<IpAddr>,
}

impl UnknownNodes {
    /// Records a rejected call, unless `view` knows the node.
    pub(super) fn record(&self, view: &View, node_id: &Id<Node>, source: Option<IpAddr>) {
        if is_known(view, node_id) {
            return;
        }

        let mut calls = self.0.lock();
        calls.retain(|_, call| call.time.elapsed() < RETENTION);
        if calls.len() < MAX_NODES || calls.contains_key(node_id) {
            calls.insert(node_id.to_owned(), Call { time: Instant::now(), source });
        }
    }

    /// Returns the ID and the address of each recent caller that `view` still does not know.
    pub fn list(&self, view: &View) -> Vec<(IdBuf<Node>, Option<IpAddr>)> {
        let mut calls = self.0.lock();
        calls.retain(|id, call| call.time.elapsed() < RETENTION && !is_known(view, id));
        calls.iter().map(|(id, call)| (id.clone(), call.source)).collect()
    }
}

fn is_known(view: &View, node_id: &Id<Node>) -> bool {
    view.get::<Node>(node_id).is_some() || is_removed(view, node_id)
}
