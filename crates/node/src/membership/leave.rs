//! Leaves a cluster. A worker leaves immediately. A manager leaves only with `--force`, and reports
//! the impact on the remaining managers.

use std::time::Duration;

use swarm_access::error::status_cause;
use swarm_api::id::Id;
use swarm_api::{Config, Network, Node, NodeRole, Secret, Service};
use swarm_manager::{Manager, RemovalImpact, View};
use swarm_rpc::RaftLeaveRequest;
use swarm_rpc::raft_membership_client::RaftMembershipClient;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Code, Status};

use crate::membership::cleanup::clean_up;
use crate::membership::{LockedState, Member, Membership};

/// Timeout for the leader to remove this node from the voters, after which the node leaves
/// regardless. Long enough to cover an election.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a pending role change to complete.
const ROLE_CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for this manager to learn of a demotion that the leader has just acknowledged.
const DEMOTION_DELAY: Duration = Duration::from_secs(3);
/// Time for a manager that has just started to learn what happened to it while it was down.
const FIRST_SESSION_DELAY: Duration = Duration::from_secs(20);
/// Timeout for a request, after which the next manager is tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between rounds of requests to all managers.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// Reason why this manager was not removed from the Raft voters.
#[derive(Debug, thiserror::Error)]
enum RemovalError {
    #[error("no other known managers")]
    NoManagers,
    #[error("{}", .0.message())]
    Rejected(Status),
    #[error("{addr}: {}", status_cause(status))]
    Failed { addr: String, status: Status },
    #[error("{addr}: no response within {} s", REQUEST_TIMEOUT.as_secs())]
    Timeout { addr: String },
}

impl Membership {
    /// Leaves the cluster and cleans up. Returns a warning about the impact on the cluster, or an
    /// empty string.
    pub async fn leave(&self, force: bool) -> Result<String, Status> {
        let mut current_member = self.member.lock().await;
        if let Some(locked) = self.locked_state() {
            return self.leave_locked(&locked, force).await;
        }
        let Some(member) = current_member.as_ref() else {
            return Err(Status::failed_precondition("this node is not part of a swarm"));
        };

        let mut warning = String::new();
        if let Some((manager, impact)) = manager_after_role_change(member, force).await {
            let removal = impact.removal;
            if !force {
                return Err(Status::failed_precondition(leave_error(&impact)));
            }

            if removal.remaining == 0 {
                warning = last_manager_warning(&manager.store().view());
            } else if let Err(error) = request_raft_removal(member).await {
                warning = stale_voter_warning(&removal, &error.to_string());
            }
        }

        let Some(member) = current_member.take() else { return Ok(warning) };
        member.leave().await.map_err(internal_error)?;
        Ok(warning)
    }

    /// Leaves without the keys, and therefore without notifying the other managers.
    async fn leave_locked(&self, locked: &LockedState, force: bool) -> Result<String, Status> {
        if !force {
            let message = "Swarm is encrypted and locked. Unlock it first with \"swarmctl \
                           cluster unlock\". To leave without the key, use `--force`.";
            return Err(Status::failed_precondition(message));
        }

        let net =
            self.host.network.open_for_member(&locked.settings).await.map_err(internal_error)?;

        let result = clean_up(&self.host, &net).await;
        self.clear_lock();
        result.map_err(internal_error)?;

        let id = &locked.subject.node_id;
        Ok(format!(
            "this manager left while locked and was not removed from the Raft group: any other \
             managers will report it as down; run 'swarmctl node demote {id}' and 'swarmctl \
             node rm {id}' on one of them"
        ))
    }
}

fn internal_error(error: anyhow::Error) -> Status {
    Status::internal(format!("{error:#}"))
}

/// Impact of this manager's removal on the quorum.
struct QuorumImpact {
    removal: RemovalImpact,
    /// Whether a promotion or demotion of this node is in progress.
    is_role_changing: bool,
}

impl QuorumImpact {
    async fn compute(manager: &Manager, node_id: &str) -> Self {
        let removal = manager.removal_impact().await;

        let view = manager.store().view();
        let is_demoted = view
            .get::<Node>(Id::new(node_id))
            .is_some_and(|node| node.desired_role() == NodeRole::Worker);
        // If removing this node would not change the number of managers, it is not one of them yet
        // or any more.
        let is_outside_group = removal.remaining == removal.managers;

        Self { removal, is_role_changing: is_demoted || is_outside_group }
    }
}

/// Returns the local manager, or `None` on a worker. Waits for a pending role change, so that a
/// recently demoted or removed node leaves as a worker.
async fn manager_after_role_change(
    member: &Member,
    force: bool,
) -> Option<(Manager, QuorumImpact)> {
    let start = Instant::now();
    let deadline = start + ROLE_CHANGE_TIMEOUT;
    loop {
        // A clone has the ID of another machine, which must remain a voter. A manager that was
        // removed while it was down is no longer a voter, although its own state says so.
        let session = member.session().borrow().clone();
        if session.is_clone || session.removal_reason.is_some() {
            return None;
        }
        let manager = member.manager().await.filter(|manager| !manager.is_clone())?;
        let impact = QuorumImpact::compute(&manager, &member.identity().node_id).await;

        // A follower's replica lags, so it must not refuse at once.
        let delay = if session.message.is_some() { DEMOTION_DELAY } else { FIRST_SESSION_DELAY };
        let may_be_demoted = !force && impact.removal.remaining > 0 && start.elapsed() < delay;
        let must_wait = impact.is_role_changing || may_be_demoted;
        if !must_wait || timeout_at(deadline, sleep(RETRY_DELAY)).await.is_err() {
            return Some((manager, impact));
        }
    }
}

/// Asks the other managers in turn to remove this node from the Raft voters. At the deadline,
/// returns the most recent failure.
async fn request_raft_removal(member: &Member) -> Result<(), RemovalError> {
    let deadline = Instant::now() + REMOVAL_TIMEOUT;
    let local_addr = member.settings().await.advertise_addr;

    let mut last_error = RemovalError::NoManagers;
    loop {
        for addr in other_manager_addrs(member, &local_addr).await {
            let Ok(channel) = member.credentials().manager_channel(&addr) else { continue };
            let request = RaftLeaveRequest { node_id: member.identity().node_id.clone() };
            let mut client = RaftMembershipClient::new(channel);

            let attempt = timeout(REQUEST_TIMEOUT, client.leave(request));
            let Ok(response) = timeout_at(deadline, attempt).await else {
                return Err(last_error);
            };
            match response {
                Ok(Ok(_)) => return Ok(()),
                // The leader rejected the request, so other managers cannot accept it.
                Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                    return Err(RemovalError::Rejected(status));
                }
                Ok(Err(status)) => last_error = RemovalError::Failed { addr, status },
                Err(_) => last_error = RemovalError::Timeout { addr },
            }
        }

        if timeout_at(deadline, sleep(RETRY_DELAY)).await.is_err() {
            return Err(last_error);
        }
    }
}

async fn other_manager_addrs(member: &Member, local_addr: &str) -> Vec<String> {
    let addrs = match member.manager().await {
        Some(manager) => manager.managers().into_iter().map(|(_, addr)| addr).collect(),
        None => member.settings().await.managers,
    };
    addrs.into_iter().filter(|addr| addr != local_addr).collect()
}

/// Returns Docker's error for a manager that leaves without `--force`, extended with the manager
/// counts.
fn leave_error(impact: &QuorumImpact) -> String {
    let removal = &impact.removal;
    let effect = if impact.is_role_changing {
        "Its role is being changed. Try again later, or use `--force` to suppress this message."
            .to_owned()
    } else if removal.remaining == 0 {
        "Removing the last manager erases all current state of the swarm. Use `--force` to ignore \
         this message."
            .to_owned()
    } else {
        format!(
            "Removing this node leaves {} managers out of {}. Without a Raft quorum your swarm \
             will be inaccessible. Demote it first, or use `--force` to suppress this message.",
            removal.remaining, removal.managers
        )
    };

    format!(
        "You are attempting to leave the swarm on a node that is participating as a manager. \
         {effect} ({removal})"
    )
}

/// Describes the state that is deleted with the last manager.
fn last_manager_warning(view: &View) -> String {
    format!(
        "this was the last manager: the swarm state was deleted ({} nodes, {} services, {} \
         networks, {} secrets, {} configs)",
        view.count::<Node>(),
        view.count::<Service>(),
        view.count::<Network>(),
        view.count::<Secret>(),
        view.count::<Config>()
    )
}

/// Describes the impact of leaving while this manager is still a voter.
fn stale_voter_warning(removal: &RemovalImpact, reason: &str) -> String {
    let RemovalImpact { managers, remaining_reachable, .. } = *removal;
    let quorum = swarm_manager::quorum_of(managers);

    let effect = if remaining_reachable >= quorum {
        format!(
            "the remaining managers keep their quorum and report it as down: \
             {remaining_reachable} of {managers} are reachable, {quorum} are required; demote \
             it on one of them"
        )
    } else {
        format!(
            "the swarm has lost its quorum: {remaining_reachable} of {managers} managers are \
             reachable, {quorum} are required; no changes are possible until more managers \
             return or the swarm is recovered from one of them"
        )
    };

    format!("this manager left without being removed from the Raft group ({reason}): {effect}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn removal(managers: usize, remaining_reachable: usize) -> RemovalImpact {
        let remaining = managers - 1;
        RemovalImpact {
            managers,
            reachable: remaining_reachable + 1,
            remaining,
            remaining_reachable,
        }
    }

    fn manager(removal: RemovalImpact) -> QuorumImpact {
        QuorumImpact { removal, is_role_changing: false }
    }

    #[test]
    fn leave_error_describes_remaining_managers() {
        let message = leave_error(&manager(removal(3, 1)));
        assert!(message.contains("leaves 2 managers out of 3"), "{message}");
        let counts =
            "(3 managers, 2 reachable, quorum 2; after removal: 2 managers, quorum 2, reachable 1)";
        assert!(message.contains(counts), "{message}");
        assert!(leave_error(&manager(removal(1, 0))).contains("erases all current state"));
        let demoted = QuorumImpact { removal: removal(3, 1), is_role_changing: true };
        assert!(leave_error(&demoted).contains("Its role is being changed"));
    }

    #[test]
    fn forced_leave_reports_quorum_impact() {
        let message = stale_voter_warning(&removal(3, 1), "m2 rejected");
        assert!(
            message.contains("(m2 rejected): the swarm has lost its quorum: 1 of 3"),
            "{message}"
        );
        let message = stale_voter_warning(&removal(5, 3), "no response");
        assert!(message.contains("the remaining managers keep their quorum"), "{message}");
    }
}
