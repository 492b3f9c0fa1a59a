//! Waits until no node leads new connections to a task that is to stop.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use swarm_api::{AwaitDrainedRequest, Node};
use tokio::time::sleep;

use super::Shared;
use super::content::{Part, networks_of};
use super::session::Session;

/// How often the state of a node is looked at that has no session.
const LOOK: Duration = Duration::from_millis(250);

/// Returns once every node on the task's networks has applied what the store says of its service now. Also a node that has
/// no session is waited for, until it is declared down: its daemon restarts, or has yet to find a new leader, and meanwhile
/// its tables lead people where they did before.
///
/// Each call recomputes other nodes' assignments, so `node_id` is limited to its own services and networks.
pub(super) async fn drained(shared: &Shared, node_id: &str, request: &AwaitDrainedRequest) {
    let view = shared.store.view();
    let Some(caller) = view.get::<Node>(node_id) else { return };
    if !view.tasks_of_node(node_id).any(|task| task.service_id == request.service_id) {
        return;
    }
    let own = networks_of(&view, caller);
    let networks: BTreeSet<&String> =
        request.network_ids.iter().filter(|id| own.contains(*id)).collect();
    let is_on = |node: &&Node| networks_of(&view, node).iter().any(|id| networks.contains(id));
    let concerned = view.all::<Node>().filter(is_on).map(|node| node.id.as_str());
    let services = BTreeSet::from([request.service_id.clone()]);
    let part = Part { services, ..Part::default() };
    join_all(concerned.map(|node| settled(shared, node, &part))).await;
}

/// Whatever the feed has told the node so far: it looks at the service now, and says when it is done.
async fn settled(shared: &Shared, node_id: &str, part: &Part) {
    while let Some(session) = session_of(shared, node_id).await {
        if session.settled(session.touch(part.clone())).await {
            return;
        }
    }
}

/// The node's session, as soon as it has one that has not ended; none when the node is down or removed.
async fn session_of(shared: &Shared, node_id: &str) -> Option<Arc<Session>> {
    loop {
        let session = shared.sessions.of(node_id).filter(|s| !s.ended.is_cancelled());
        if session.is_some() {
            return session;
        }
        shared.store.view().get::<Node>(node_id).filter(|node| !node.is_down())?;
        sleep(LOOK).await;
    }
}
