//! Node role reconciliation. The role manager converges each node's role to its desired role, and the membership service
//! adds a promoted node's replica to the Raft group.
//!
//! Promotion sets the role immediately; the node then renews its certificate, starts a manager and calls `Join`.
//! Demotion first removes the replica, once that is safe, and then sets the role. The control API checks the quorum to
//! report errors early. The check is repeated here because managers may have failed in the meantime.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_access::managers::quorum::{check_removal, desired_workers};
use swarm_api::{ManagerStatus, Node, NodeRole};
use swarm_controller::changes::{affects, wait_for_change};
use swarm_controller::clock::Clock;
use swarm_raft_store::{Member, Store, View};
use tokio_util::sync::CancellationToken;

mod service;
#[cfg(test)]
mod tests;

pub use service::MembershipService;

/// Delay before retrying a blocked demotion.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Leader task that converges node roles to their desired roles.
pub struct RoleManager {
    store: Store,
    managers: Managers,
    clock: Clock,
    local_node_id: String,
}

impl RoleManager {
    /// Creates a role manager. `local_node_id` identifies this manager, the leader.
    pub fn new(store: Store, managers: Managers, clock: Clock, local_node_id: String) -> Self {
        Self { store, managers, clock, local_node_id }
    }

    /// Runs until canceled. An error means that this manager cannot continue as leader.
    pub async fn run(self, cancel: CancellationToken) -> Result<(), ApiError> {
        let mut commits = self.store.subscribe();
        loop {
            let converged = self.reconcile().await?;
            tokio::select! {
                () = cancel.cancelled() => return Ok(()),
                () = tokio::time::sleep(RETRY_DELAY), if !converged => {}
                () = wait_for_change(&mut commits, affects::<Node>) => {}
            }
        }
    }

    /// Reconciles all nodes once. Returns `false` if a retry is needed.
    async fn reconcile(&self) -> Result<bool, ApiError> {
        let mut converged = true;
        for (node_id, desired_role) in pending_role_changes(&self.store.view()) {
            let outcome = match desired_role {
                NodeRole::Manager => self.set_role(&node_id, NodeRole::Manager).await,
                NodeRole::Worker => self.demote(&node_id).await,
            };
            match outcome {
                Ok(()) => {}
                // The next leader resumes the role change.
                Err(ApiError::Store(error)) if error.is_leadership_lost() => {
                    return Err(error.into());
                }
                Err(error) => {
                    let node = node_id;
                    tracing::info!(node, %error, "failed to change node role; retrying");
                    converged = false;
                }
            }
        }
        Ok(converged)
    }

    async fn demote(&self, node_id: &str) -> Result<(), ApiError> {
        check_removal(&self.managers.members(), node_id, &[])?;
        // The leader cannot remove itself. It transfers leadership, and the next leader completes the demotion.
        if node_id == self.local_node_id {
            self.managers.transfer_leadership().await?;
            return Err(ApiError::Unavailable("leadership was transferred before demotion".into()));
        }
        self.managers.remove_member(node_id).await?;
        self.set_role(node_id, NodeRole::Worker).await
    }

    async fn set_role(&self, node_id: &str, role: NodeRole) -> Result<(), ApiError> {
        self.store
            .transact(self.clock.now_nanos(), |tx| {
                let Some(mut node) = tx.view().get::<Node>(node_id).cloned() else { return Ok(()) };
                // The desired role may have changed since it was read.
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

/// Sets the node's role and updates the dependent fields.
pub(crate) fn apply_role(node: &mut Node, role: NodeRole) {
    node.was_manager =
        role == NodeRole::Worker && (node.was_manager || node.role() == NodeRole::Manager);
    node.set_role(role);
    if role == NodeRole::Worker {
        node.manager_status = None;
    }
}

/// Stores each manager's Raft ID and address in its node object, from which agents read them.
pub async fn store_manager_addresses(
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

/// Returns the ID and desired role of each node with a pending role change.
fn pending_role_changes(view: &View) -> Vec<(String, NodeRole)> {
    let pending = |node: &Node| {
        let desired = node.spec.as_ref()?.desired_role();
        (desired != node.role()).then(|| (node.id.clone(), desired))
    };
    view.all::<Node>().filter_map(pending).collect()
}
