//! Leaves a cluster. A worker just goes; a manager refuses to go unless forced, and says what its leaving means for the
//! others.

use std::time::Duration;

use swarm_api::raft_membership_client::RaftMembershipClient;
use swarm_api::{Config, Network, Node, NodeRole, RaftLeaveRequest, Secret, Service};
use swarm_manager::raft::discovery::cause;
use swarm_manager::{Manager, Removal, View};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Code, Status};

use crate::membership::cleanup::clean_up;
use crate::membership::{LOCKED, LockedState, Member, Membership};
use crate::network;

/// The node leaves after this time even if no leader has taken it out of the voters. An election fits into it.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// A change of this node's role is waited for so long.
const ROLE_CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// After this time without an answer, the next manager is asked.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before all managers are asked again.
const RETRY_DELAY: Duration = Duration::from_millis(300);

impl Membership {
    /// Leaves the cluster and cleans up. Returns what the cluster has lost by it, or an empty text.
    pub async fn leave(&self, force: bool) -> Result<String, Status> {
        let mut current = self.member.lock().await;
        if let Some(locked) = self.locked() {
            return self.leave_locked(&locked, force).await;
        }
        let Some(member) = current.as_ref() else {
            return Err(Status::failed_precondition("this node is not part of a swarm"));
        };
        let mut warning = String::new();
        if let Some((manager, impact)) = settled_manager(member).await {
            let removal = impact.removal;
            if !force {
                return Err(Status::failed_precondition(leave_error(&impact)));
            }
            if removal.remaining == 0 {
                warning = last_manager_warning(&manager.store().view());
            } else if let Err(reason) = leave_voters(member).await {
                warning = stale_voter_warning(&removal, &reason);
            }
        }
        let Some(member) = current.take() else { return Ok(warning) };
        member.leave().await.map_err(|e| Status::internal(format!("{e:#}")))?;
        Ok(warning)
    }

    /// Leaves without the keys, and so without telling the other managers.
    async fn leave_locked(&self, locked: &LockedState, force: bool) -> Result<String, Status> {
        if !force {
            let message = format!("{LOCKED} To leave without the key, use `--force`.");
            return Err(Status::failed_precondition(message));
        }
        let failed = |e: anyhow::Error| Status::internal(format!("{e:#}"));
        let net = network::open_for_member(&self.host, &locked.settings).await.map_err(failed)?;
        let result = clean_up(&self.host, &net).await;
        self.clear_lock();
        result.map_err(failed)?;
        let id = &locked.subject.node_id;
        Ok(format!(
            "this manager left while it was locked, without being taken out of the managers: if \
             there are others, they count it as one that is down; there, run 'swarmctl node demote \
             {id}' and 'swarmctl node rm {id}'"
        ))
    }
}

/// What the managers come to without this one.
struct QuorumImpact {
    removal: Removal,
    /// Whether this node is on its way to become a manager, or a worker.
    is_role_changing: bool,
}

impl QuorumImpact {
    async fn compute(manager: &Manager, node_id: &str) -> Self {
        let removal = manager.quorum_impact().await;
        let view = manager.store().view();
        let demoted =
            view.get::<Node>(node_id).is_some_and(|n| n.desired_role() == NodeRole::Worker);
        Self { removal, is_role_changing: demoted || removal.remaining == removal.managers }
    }
}

/// The manager of this node, or `None` if it is a worker. A node whose role changes is waited for: one that was just demoted
/// leaves like any worker.
async fn settled_manager(member: &Member) -> Option<(Manager, QuorumImpact)> {
    let deadline = Instant::now() + ROLE_CHANGE_TIMEOUT;
    loop {
        let manager = member.manager().await?;
        let impact = QuorumImpact::compute(&manager, &member.identity().node_id).await;
        if !impact.is_role_changing || timeout_at(deadline, sleep(RETRY_DELAY)).await.is_err() {
            return Some((manager, impact));
        }
    }
}

/// Has the leader take this node out of the voters. The error says why it still is one.
async fn leave_voters(member: &Member) -> Result<(), String> {
    let deadline = Instant::now() + REMOVAL_TIMEOUT;
    let local_addr = member.settings().await.advertise_addr;
    let mut reason = "no other manager is known".to_owned();
    loop {
        for addr in other_managers(member, &local_addr).await {
            let Ok(channel) = member.credentials().channel(&addr) else { continue };
            let request = RaftLeaveRequest { node_id: member.identity().node_id.clone() };
            let mut client = RaftMembershipClient::new(channel);
            match timeout_at(deadline, timeout(REQUEST_TIMEOUT, client.leave(request))).await {
                Ok(Ok(Ok(_))) => return Ok(()),
                // The leader refused, and no other manager can decide otherwise.
                Ok(Ok(Err(status))) if status.code() == Code::FailedPrecondition => {
                    return Err(status.message().to_owned());
                }
                Ok(Ok(Err(status))) => reason = format!("{addr}: {}", cause(&status)),
                Ok(Err(_)) => {
                    reason = format!("{addr}: no answer within {} s", REQUEST_TIMEOUT.as_secs())
                }
                Err(_) => return Err(reason),
            }
        }
        if timeout_at(deadline, sleep(RETRY_DELAY)).await.is_err() {
            return Err(reason);
        }
    }
}

async fn other_managers(member: &Member, local_addr: &str) -> Vec<String> {
    let addrs = match member.manager().await {
        Some(manager) => manager.managers().into_iter().map(|(_, addr)| addr).collect(),
        None => member.settings().await.managers,
    };
    addrs.into_iter().filter(|addr| addr != local_addr).collect()
}

/// Docker's text, with the numbers of managers.
fn leave_error(QuorumImpact { removal, is_role_changing }: &QuorumImpact) -> String {
    let effect = match removal.remaining {
        _ if *is_role_changing => {
            "Its role is being changed, which is not done yet: try again later, \
                               or use `--force` to suppress this message."
                .to_owned()
        }
        0 => "Removing the last manager erases all current state of the swarm. Use `--force` to \
              ignore this message."
            .to_owned(),
        left => format!(
            "Removing this node leaves {left} managers out of {}. Without a Raft quorum your swarm \
             will be inaccessible. Demote it first, or use `--force` to suppress this message.",
            removal.managers
        ),
    };
    format!(
        "You are attempting to leave the swarm on a node that is participating as a manager \
         ({removal}). {effect}"
    )
}

/// Lists what is lost with the last manager.
fn last_manager_warning(view: &View) -> String {
    format!(
        "this was the last manager: the state of the swarm is gone ({} nodes, {} services, {} \
         networks, {} secrets, {} configs)",
        view.count::<Node>(),
        view.count::<Service>(),
        view.count::<Network>(),
        view.count::<Secret>(),
        view.count::<Config>()
    )
}

/// Tells what it means that the others still count this manager as a voter.
fn stale_voter_warning(removal: &Removal, reason: &str) -> String {
    let Removal { managers, remaining_reachable, .. } = *removal;
    let needed = swarm_manager::quorum_of(managers);
    let effect = if remaining_reachable >= needed {
        format!(
            "the others go on and count it as one that is down: {remaining_reachable} of {managers} \
             answer, {needed} are needed; demote it there"
        )
    } else {
        format!(
            "the swarm has lost its quorum: {remaining_reachable} of {managers} managers are left that \
             answer, {needed} are needed; nothing can be changed until others come back or the \
             swarm is recovered from one of them"
        )
    };
    format!("this manager left without being taken out of the managers ({reason}): {effect}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn removal(managers: usize, remaining_reachable: usize) -> Removal {
        let remaining = managers - 1;
        Removal { managers, reachable: remaining_reachable + 1, remaining, remaining_reachable }
    }

    fn manager(removal: Removal) -> QuorumImpact {
        QuorumImpact { removal, is_role_changing: false }
    }

    #[test]
    fn leave_error_describes_remaining_managers() {
        let message = leave_error(&manager(removal(3, 1)));
        assert!(message.contains("leaves 2 managers out of 3"), "{message}");
        let counts =
            "(3 managers, 2 reachable, quorum 2: after this 2 managers, quorum 2, reachable 1)";
        assert!(message.contains(counts), "{message}");
        assert!(leave_error(&manager(removal(1, 0))).contains("erases all current state"));
        let demoted = QuorumImpact { removal: removal(3, 1), is_role_changing: true };
        assert!(leave_error(&demoted).contains("Its role is being changed"));
    }

    #[test]
    fn forced_leave_reports_quorum_impact() {
        let message = stale_voter_warning(&removal(3, 1), "m2 refused");
        assert!(
            message.contains("(m2 refused): the swarm has lost its quorum: 1 of 3"),
            "{message}"
        );
        let message = stale_voter_warning(&removal(5, 3), "no answer");
        assert!(message.contains("the others go on"), "{message}");
    }
}
