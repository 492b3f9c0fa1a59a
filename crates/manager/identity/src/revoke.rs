//! Closes the connections of removed nodes and demoted managers. RPCs are authorized only when they start, so existing
//! streams must be terminated explicitly.
//!
//! Runs on every manager, because each accepts its own connections.

use swarm_access::authorize::{is_demoted, is_removed};
use swarm_api::{Cluster, Node, NodeRole};
use swarm_ca::{Caller, Credentials};
use swarm_controller::changes::wait_for_change;
use swarm_raft_store::{Action, Change, Store, View};

/// Watches the store and closes revoked connections until the future is dropped.
pub async fn run(store: Store, credentials: Credentials) -> Result<(), String> {
    let mut commits = store.subscribe();
    loop {
        wait_for_change(&mut commits, affects_authorization).await;
        let view = store.view();
        let closed = credentials.disconnect(|caller| is_revoked(&view, caller));
        if closed > 0 {
            tracing::info!(
                connections = closed,
                "closed connections of removed nodes and demoted managers"
            );
        }
    }
}

fn affects_authorization(change: &Change) -> bool {
    let is_removed_or_role_changed = |node: &Node| {
        change.action == Action::Removed
            || change.old::<Node>().is_some_and(|old| old.role() != node.role())
    };
    change.object::<Cluster>().is_some()
        || change.object::<Node>().is_some_and(is_removed_or_role_changed)
}

fn is_revoked(view: &View, caller: &Caller) -> bool {
    match caller {
        Caller::Node { node_id, role, .. } => {
            is_removed(view, node_id) || (*role == NodeRole::Manager && is_demoted(view, node_id))
        }
        // API client connections are closed by the nodes that accepted them.
        Caller::Anonymous | Caller::Local | Caller::Client { .. } => false,
    }
}
