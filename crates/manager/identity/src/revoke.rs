//! Closes the connections of removed nodes and demoted managers. RPCs are authorized only when they
//! start, so existing streams must be terminated explicitly.
//!
//! Runs on every manager, because each accepts its own connections.

use swarm_access::authorize::{is_demoted, is_removed};
use swarm_api::id::Id;
use swarm_api::{Cluster, Node, NodeRole};
use swarm_ca::{Caller, Credentials};
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Action, Change, Store, View};

/// Closes revoked connections.
pub struct Revocation {
    pub store: Store,
    pub credentials: Credentials,
}

impl Controller for Revocation {
    type Input = ();
    const NAME: &'static str = "revocation";

    fn is_relevant(change: &Change) -> bool {
        affects_authorization(change)
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let view = self.store.view();
        let closed = self.credentials.disconnect(|caller| is_revoked(&view, caller));
        if closed > 0 {
            tracing::info!(
                connections = closed,
                "closed connections of removed nodes and demoted managers"
            );
        }
        Ok(Next::on_change())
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
            is_removed(view, Id::new(node_id))
                || (*role == NodeRole::Manager && is_demoted(view, Id::new(node_id)))
        }
        // API client connections are closed by the nodes that accepted them.
        Caller::Anonymous | Caller::Local | Caller::Client { .. } => false,
    }
}
