//! Who is a manager: the role manager makes each node's role follow what its spec asks for, and the membership service lets
//! a promoted node's replica in.
//!
//! A promotion sets the role at once: the node then renews its certificate, starts a manager and calls `Join`. A demotion
//! removes the replica first and sets the role once that is safe. The API asks already whether it is safe, so
//! that the user is told; it is asked again here, because managers may have failed since.

use std::time::Duration;

use swarm_api::{ManagerStatus, Node, NodeRole};
use swarm_raft_store::{Member, Store, View};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::error::ApiError;
use crate::raft::managers::Managers;
use crate::raft::quorum::check_removal;

mod service;
#[cfg(test)]
mod tests;

pub use service::MembershipService;

/// How soon a demotion that was not safe yet is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Gives nodes the roles that their specs ask for. Runs on the leader.
pub struct RoleManager {
    store: Store,
    managers: Managers,
    clock: Clock,
    local_id: String,
}

impl RoleManager {
    /// `own_id` is this manager, which leads.
    pub fn new(store: Store, managers: Managers, clock: Clock, local_id: String) -> Self {
        Self { store, managers, clock, local_id }
    }

    /// Runs until cancelled. An error means that this manager can no longer lead.
    pub async fn run(self, cancel: CancellationToken) -> Result<(), ApiError> {
        let mut commits = self.store.subscribe();
        loop {
            let converged = self.reconcile().await?;
            tokio::select! {
                () = cancel.cancelled() => return Ok(()),
                () = tokio::time::sleep(RETRY_DELAY), if !converged => {}
                () = wait_for_node_change(&mut commits) => {}
            }
        }
    }

    /// One look at all nodes. False: something is to be tried again.
    async fn reconcile(&self) -> Result<bool, ApiError> {
        let mut converged = true;
        for (node_id, desired_role) in pending_role_changes(&self.store.view()) {
            let outcome = match desired_role {
                NodeRole::Manager => self.set_role(&node_id, NodeRole::Manager).await,
                NodeRole::Worker => self.demote(&node_id).await,
            };
            match outcome {
                Ok(()) => {}
                // The next leader goes on from here.
                Err(ApiError::Store(error)) if error.is_leadership_lost() => {
                    return Err(error.into());
                }
                Err(error) => {
                    let node = node_id;
                    tracing::info!(node, %error, "could not change a node's role yet");
                    converged = false;
                }
            }
        }
        Ok(converged)
    }

    async fn demote(&self, node_id: &str) -> Result<(), ApiError> {
        check_removal(&self.managers.members(), node_id, &[])?;
        // The leader does not expel itself: it hands over, and its successor does.
        if node_id == self.local_id {
            self.managers.transfer_leadership().await?;
            return Err(ApiError::Unavailable("leadership was handed over first".into()));
        }
        self.managers.remove(node_id).await?;
        self.set_role(node_id, NodeRole::Worker).await
    }

    async fn set_role(&self, node_id: &str, role: NodeRole) -> Result<(), ApiError> {
        self.store
            .transact(self.clock.now_nanos(), |tx| {
                let Some(mut node) = tx.view().get::<Node>(node_id).cloned() else { return Ok(()) };
                // The wish may have changed since it was looked at.
                if node.role() == role
                    || node.spec.as_ref().is_none_or(|s| s.desired_role() != role)
                {
                    return Ok(());
                }
                apply_role(&mut node, role);
                Ok(tx.update(node)?)
            })
            .await
    }
}

/// Gives the node its new role, with all that follows from it.
pub(crate) fn apply_role(node: &mut Node, role: NodeRole) {
    node.was_manager =
        role == NodeRole::Worker && (node.was_manager || node.role() == NodeRole::Manager);
    node.set_role(role);
    if role == NodeRole::Worker {
        node.manager_status = None;
    }
}

/// Writes down, with their nodes, where the managers are: agents learn it from there.
pub async fn record_addresses(
    store: &Store,
    clock: &Clock,
    members: &[Member],
) -> Result<(), ApiError> {
    store
        .transact(clock.now_nanos(), |tx| {
            for member in members {
                // The node may have been demoted since the members were listed.
                let node = tx.view().get::<Node>(&member.node_id);
                let Some(mut node) = node.filter(|n| n.role() == NodeRole::Manager).cloned() else {
                    continue;
                };
                let status = ManagerStatus {
                    raft_id: member.raft_id,
                    addr: member.addr.clone(),
                    ..ManagerStatus::default()
                };
                if node.manager_status.as_ref() != Some(&status) {
                    node.manager_status = Some(status);
                    tx.update(node)?;
                }
            }
            Ok(())
        })
        .await
}

/// Nodes whose role is not what their spec asks for, and the wish.
fn pending_role_changes(view: &View) -> Vec<(String, NodeRole)> {
    let pending = |node: &Node| {
        let desired = node.spec.as_ref()?.desired_role();
        (desired != node.role()).then(|| (node.id.clone(), desired))
    };
    view.all::<Node>().filter_map(pending).collect()
}

/// Nodes that are to be workers, some of which may still be managers: their going counts against those that come after.
pub fn desired_workers(view: &View) -> Vec<String> {
    let is_desired_worker =
        |n: &&Node| n.spec.as_ref().is_some_and(|s| s.desired_role() == NodeRole::Worker);
    view.all::<Node>().filter(is_desired_worker).map(|n| n.id.clone()).collect()
}

/// Waits for a commit that touches a node.
async fn wait_for_node_change(commits: &mut swarm_raft_store::Subscription) {
    loop {
        let Ok(commit) = commits.next().await else {
            commits.resync();
            return;
        };
        if commit.changes.iter().any(|change| change.object::<Node>().is_some()) {
            return;
        }
    }
}
