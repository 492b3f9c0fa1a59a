//! Closes open connections of removed nodes and demoted managers. Calls are authorised when they start, so streams that are
//! open by then must be ended here.
//!
//! Runs on every manager, because each has its own connections.

use swarm_api::{Cluster, Node, NodeRole};
use swarm_ca::{Caller, Credentials};
use swarm_raft_store::{Action, Change, Store, View};

use crate::identity::authorize::{is_removed, was_manager};

/// Runs until dropped.
pub async fn run(store: Store, credentials: Credentials) -> Result<(), String> {
    let mut commits = store.subscribe();
    loop {
        match commits.next().await {
            Ok(commit) if !commit.changes.iter().any(affects_authorization) => continue,
            Ok(_) => {}
            Err(_) => drop(commits.resync()),
        }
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
    let lost_role = |node: &Node| {
        change.action == Action::Removed
            || change.old::<Node>().is_some_and(|old| old.role() != node.role())
    };
    change.object::<Cluster>().is_some() || change.object::<Node>().is_some_and(lost_role)
}

fn is_revoked(view: &View, caller: &Caller) -> bool {
    match caller {
        Caller::Node { node_id, role, .. } => {
            is_removed(view, node_id) || (*role == NodeRole::Manager && was_manager(view, node_id))
        }
        // Those of clients end on the nodes that have let them in.
        Caller::Anonymous | Caller::Local | Caller::Client { .. } => false,
    }
}
