//! Waits until no node leads new connections to a task that is to stop.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use swarm_api::{AwaitDrainedRequest, Node};
use tokio::time::sleep;

use super::Shared;
use super::assignments::{Scope, networks_of};
use super::session::Session;

/// How often the state of a node is looked at that has no session.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns once every node on the task's networks has applied what the store says of its service now. Also a node that has
/// no session is waited for, until it is declared down: its daemon restarts, or has yet to find a new leader, and meanwhile
/// its tables lead people where they did before.
///
/// Each call recomputes other nodes' assignments, so `node_id` is limited to its own services and networks.
pub(super) async fn wait_drained(shared: &Shared, node_id: &str, request: &AwaitDrainedRequest) {
    let view = shared.store.view();
    let Some(caller) = view.get::<Node>(node_id) else { return };
    if !view.tasks_of_node(node_id).any(|task| task.service_id == request.service_id) {
        return;
    }
    let caller_networks = networks_of(&view, caller);
    let networks: BTreeSet<&String> =
        request.network_ids.iter().filter(|id| caller_networks.contains(*id)).collect();
    let is_attached =
        |node: &&Node| networks_of(&view, node).iter().any(|id| networks.contains(id));
    let affected = view.all::<Node>().filter(is_attached).map(|node| node.id.as_str());
    let services = BTreeSet::from([request.service_id.clone()]);
    let scope = Scope { services, ..Scope::default() };
    join_all(affected.map(|node| wait_applied(shared, node, &scope))).await;
}

/// Whatever the feed has told the node so far: it looks at the service now, and says when it is done.
async fn wait_applied(shared: &Shared, node_id: &str, scope: &Scope) {
    while let Some(session) = wait_for_session(shared, node_id).await {
        if session.wait_settled(session.touch(scope.clone())).await {
            return;
        }
    }
}

/// The node's session, as soon as it has one that has not ended; none when the node is down or removed.
async fn wait_for_session(shared: &Shared, node_id: &str) -> Option<Arc<Session>> {
    loop {
        let session = shared.sessions.get(node_id).filter(|s| !s.closed.is_cancelled());
        if session.is_some() {
            return session;
        }
        shared.store.view().get::<Node>(node_id).filter(|node| !node.is_down())?;
        sleep(POLL_INTERVAL).await;
    }
}
