//! Waits until no node routes new connections to a task that is being stopped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use swarm_api::id::Id;
use swarm_api::{Network, Node, Task};
use swarm_rpc::{AwaitDrainedRequest, AwaitDrainedResponse};
use tokio::time::{sleep, timeout};

use crate::Shared;
use crate::assignments::{Scope, network_ids, node_networks};
use crate::session::Session;

/// Poll interval for a node that has no session.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time for which one call waits for the requests of a node. The agent decides how often to repeat
/// the call.
const REQUEST_WAIT: Duration = Duration::from_secs(1);

/// Waits until every node on the task's networks has applied the current state of its service. Also
/// waits for nodes without a session until they are marked down, because their forwarding tables
/// remain active while the daemon restarts or searches for a new leader.
///
/// Each call recomputes other nodes' assignments, so `node_id` is limited to its own services and
/// networks.
pub(crate) async fn wait_drained(
    shared: &Shared,
    node_id: &Id<Node>,
    request: &AwaitDrainedRequest,
) -> AwaitDrainedResponse {
    let view = shared.store.view();
    let Some(caller) = view.get::<Node>(node_id) else { return AwaitDrainedResponse::default() };
    let service_id = Id::new(&request.service_id);
    if !view.tasks_by_node(node_id).any(|task| task.service_id() == service_id) {
        return AwaitDrainedResponse::default();
    }

    let caller_networks = node_networks(&view, caller);
    let networks: BTreeSet<&Id<Network>> = request
        .network_ids
        .iter()
        .map(|id| Id::new(id))
        .filter(|id| caller_networks.contains(*id))
        .collect();
    let affected =
        view.all::<Node>().filter(|node| network_ids(&view, node).any(|id| networks.contains(id)));

    let services = BTreeSet::from([service_id.to_owned()]);
    let scope = Scope { services, ..Scope::default() };
    let task_id = Id::new(&request.task_id);
    let drains = affected.map(|node| drain_node(shared, node.id(), &scope, task_id));
    AwaitDrainedResponse { has_requests: join_all(drains).await.contains(&true) }
}

/// Waits until the node has applied `scope`, and briefly for its requests to the task. Returns
/// whether its HTTP proxy may still have such requests.
async fn drain_node(
    shared: &Shared,
    node_id: &Id<Node>,
    scope: &Scope,
    task_id: &Id<Task>,
) -> bool {
    if !wait_applied(shared, node_id, scope).await {
        return false;
    }

    // The node's list of draining tasks is lost with its session, so requests may remain.
    let Some(session) = shared.sessions.get(node_id) else { return true };
    let is_idle = timeout(REQUEST_WAIT, session.wait_task_idle(task_id)).await.unwrap_or(false);
    !is_idle
}

/// Forces the node's assignments for `scope` to be recomputed and waits until the node has applied
/// them. Returns `false` if it is down or removed instead.
pub(crate) async fn wait_applied(shared: &Shared, node_id: &Id<Node>, scope: &Scope) -> bool {
    while let Some(session) = wait_for_session(shared, node_id).await {
        // If the session closes first, the wait is repeated with the node's next session.
        let change = session.queue_changes(scope.clone());
        if session.wait_settled(change).await {
            return true;
        }
    }
    false
}

/// Waits for the node to have an active session. Returns `None` if the node is down or removed.
async fn wait_for_session(shared: &Shared, node_id: &Id<Node>) -> Option<Arc<Session>> {
    loop {
        let session = shared.sessions.get(node_id).filter(|s| !s.closed.is_cancelled());
        if session.is_some() {
            return session;
        }

        if shared.store.view().get::<Node>(node_id).is_none_or(Node::is_down) {
            return None;
        }
        sleep(POLL_INTERVAL).await;
    }
}
