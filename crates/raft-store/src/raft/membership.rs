//! Raft membership changes, applied one at a time and rejected if they would lose quorum.
//!
//! A new member starts as a *learner*, which receives the log but does not count toward the quorum.
//! It becomes a *voter* once it has caught up. If the majorities of the old and the new voters
//! always overlap, a change takes one log entry. Otherwise it takes two, and between them the group
//! is in *joint consensus*: it needs both majorities. Only the leader makes changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use swarm_api::Node;
use swarm_api::id::Id;
use tokio::time::{Instant, timeout, timeout_at};

use super::consensus::{Consensus, STOPPED_MESSAGE, is_elected};
use crate::error::StoreError;
use crate::member::{Member, MemberState};
use crate::quorum::RemovalImpact;

/// Maximum time for a new member to catch up with the log, which may require a snapshot transfer.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);

/// Treatment of the members that a membership change removes from the voters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FormerVoters {
    KeepAsLearners,
    Remove,
}

/// Rejects a removal that would leave no reachable majority.
pub(crate) fn check_removal(members: &[MemberState], target: &Member) -> Result<(), StoreError> {
    let is_target = |m: &MemberState| m.member.raft_id == target.raft_id;
    if !members.iter().any(|m| m.is_voter && is_target(m)) {
        return Ok(());
    }

    let removal = RemovalImpact::new(members, is_target);
    let name = &target.node_id;
    if removal.remaining == 0 {
        let message =
            format!("cannot remove manager {name}: it is the last manager in the cluster");
        return Err(StoreError::Rejected(message));
    }
    if removal.keeps_quorum() {
        return Ok(());
    }

    let unreachable: Vec<&str> = members
        .iter()
        .filter(|m| m.is_voter && !is_target(m) && !m.reachable)
        .map(|m| m.member.node_id.as_str())
        .collect();
    Err(StoreError::Rejected(format!(
        "removing manager {name} would cause a loss of quorum ({removal}); restore or remove \
         these managers first: {}",
        unreachable.join(", ")
    )))
}

impl Consensus {
    /// Adds a member as a learner, waits for it to catch up, and promotes it to voter. If the Raft
    /// ID already exists, its address is updated. A member with the same node ID but a different
    /// Raft ID has lost its log and is removed first.
    pub(crate) async fn add_member(&self, member: &Member) -> Result<(), StoreError> {
        self.leader_term().await?;
        let members = self.member_states();

        let existing = members.iter().find(|m| m.member.raft_id == member.raft_id);
        if let Some(existing) = existing
            && existing.member != *member
        {
            let nodes = BTreeMap::from([(member.raft_id, member.into())]);
            self.change_membership(ChangeMembers::SetNodes(nodes), FormerVoters::KeepAsLearners)
                .await?;
        }
        if existing.is_some_and(|existing| existing.is_voter) {
            return Ok(());
        }

        // Remove the members that this node ran before it lost its log. Collect them first, because
        // holding the iterator across an await would make the future `!Send`.
        let former_members: Vec<&MemberState> = members
            .iter()
            .filter(|m| m.member.node_id == member.node_id && m.member.raft_id != member.raft_id)
            .collect();
        for former in former_members {
            self.remove_from_group(former).await?;
        }

        if existing.is_none() {
            let nodes = BTreeMap::from([(member.raft_id, member.into())]);
            self.change_membership(ChangeMembers::AddNodes(nodes), FormerVoters::KeepAsLearners)
                .await?;
        }

        let ids = BTreeSet::from([member.raft_id]);
        if let Err(error) = self.wait_for_catch_up(member).await {
            self.change_membership(ChangeMembers::RemoveNodes(ids), FormerVoters::Remove).await?;
            return Err(error);
        }

        self.change_membership(ChangeMembers::AddVoterIds(ids), FormerVoters::KeepAsLearners).await
    }

    async fn wait_for_catch_up(&self, member: &Member) -> Result<(), StoreError> {
        let mut metrics = self.raft.metrics();
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let target_index = self.metrics().last_log_index.unwrap_or(0);

        loop {
            let match_index = self.match_indexes().get(&member.raft_id).copied();
            if match_index.is_some_and(|index| index >= target_index) {
                return Ok(());
            }
            if !is_elected(&metrics.borrow_watched()) {
                return Err(self.not_leader_error(&openraft::errors::ForwardToLeader::empty()));
            }

            match timeout_at(deadline, metrics.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(StoreError::Fatal(STOPPED_MESSAGE.to_owned())),
                Err(_) => {
                    let message = format!(
                        "manager {} at {} did not catch up within {} s: check that the address \
                         is reachable from this manager",
                        member.node_id,
                        member.addr,
                        CATCH_UP_TIMEOUT.as_secs()
                    );
                    return Err(StoreError::Rejected(message));
                }
            }
        }
    }

    /// Removes the member on the specified node. If that is the leader, it transfers leadership and
    /// returns `NotLeader` with the successor.
    pub(crate) async fn remove_member(&self, node_id: &Id<Node>) -> Result<(), StoreError> {
        self.leader_term().await?;
        let members = self.member_states();
        let targets: Vec<&MemberState> =
            members.iter().filter(|m| m.member.node_id == node_id).collect();
        if targets.is_empty() {
            return Err(StoreError::NotFound { kind: "manager", id: node_id.into() });
        }

        for target in targets {
            self.remove_from_group(target).await?;
        }
        Ok(())
    }

    /// Waits until all members except `ignored_id` have answered a heartbeat. A new leader would
    /// otherwise consider the members unreachable that it has not contacted yet.
    async fn wait_for_heartbeats(&self, ignored_id: u64) {
        let mut metrics = self.raft.metrics();
        let all_responded = async {
            loop {
                let responded = {
                    let current = metrics.borrow_watched();
                    let mut peers =
                        current.heartbeat.iter().flatten().filter(|(id, _)| **id != ignored_id);
                    peers.all(|(_, acked_at)| acked_at.is_some())
                };
                if responded || metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        // Members that have not responded by then are unreachable.
        let _ = timeout(self.timer.lease_duration(), all_responded).await;
    }

    async fn remove_from_group(&self, target: &MemberState) -> Result<(), StoreError> {
        self.wait_for_heartbeats(target.member.raft_id).await;
        check_removal(&self.member_states(), &target.member)?;
        if target.member.raft_id == self.raft_id {
            // The leader does not remove itself. The caller repeats the request on the successor.
            let any_member = |_: &Member| true;
            let leader = Some(self.transfer_leadership(any_member).await?);
            return Err(StoreError::NotLeader { leader });
        }

        let ids = BTreeSet::from([target.member.raft_id]);
        let change = if target.is_voter {
            ChangeMembers::RemoveVoters(ids)
        } else {
            ChangeMembers::RemoveNodes(ids)
        };
        self.change_membership(change, FormerVoters::Remove).await
    }

    /// Transfers leadership to the reachable, eligible voter with the longest log, and returns that
    /// member.
    pub(crate) async fn transfer_leadership(
        &self,
        is_eligible: impl Fn(&Member) -> bool + Send,
    ) -> Result<Member, StoreError> {
        self.leader_term().await?;

        let match_indexes = self.match_indexes();
        let successors = self
            .member_states()
            .into_iter()
            .filter(|m| m.is_voter && m.reachable && m.member.raft_id != self.raft_id)
            .filter(|m| is_eligible(&m.member));
        let successor = successors.max_by_key(|m| match_indexes.get(&m.member.raft_id).copied());
        let Some(successor) = successor else {
            let message = "no other reachable manager is eligible for leadership";
            return Err(StoreError::Rejected(message.to_owned()));
        };

        let id = successor.member.raft_id;
        self.raft
            .trigger()
            .transfer_leader(id)
            .await
            .map_err(|fatal| StoreError::Fatal(fatal.to_string()))?;

        let mut metrics = self.raft.metrics();
        let deadline = Instant::now() + self.commit_timeout;
        loop {
            let leader = metrics.borrow_watched().current_leader;
            if leader.is_some_and(|leader| leader != self.raft_id) {
                return Ok(successor.member);
            }
            match timeout_at(deadline, metrics.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(StoreError::Fatal(STOPPED_MESSAGE.to_owned())),
                Err(_) => {
                    let message = format!(
                        "timed out transferring leadership to manager {}",
                        successor.member.node_id
                    );
                    return Err(StoreError::Rejected(message));
                }
            }
        }
    }

    /// Completes a joint consensus that was abandoned by its caller or by the previous leader.
    /// Until then, commits require a majority of both the old and the new voters.
    pub(crate) async fn finish_joint_consensus(&self) -> Result<(), StoreError> {
        if !self.is_joint_leader() {
            return Ok(());
        }

        // openraft leaves joint consensus at the end of every membership change, so request a
        // change that adds no voters.
        let no_change = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.change_membership(no_change, FormerVoters::KeepAsLearners).await
    }

    /// Returns whether this replica is the leader of a group in joint consensus.
    pub(crate) fn is_joint_leader(&self) -> bool {
        let metrics = self.raft.metrics();
        let current = metrics.borrow_watched();
        is_elected(&current) && current.membership_config.membership().get_joint_config().len() > 1
    }

    /// Changes the membership and waits for the change to commit.
    pub(crate) async fn change_membership(
        &self,
        change: ChangeMembers<u64, crate::raft::NodeAddress>,
        former_voters: FormerVoters,
    ) -> Result<(), StoreError> {
        let retain_as_learners = former_voters == FormerVoters::KeepAsLearners;
        let waited = CATCH_UP_TIMEOUT;
        match timeout(waited, self.raft.change_membership(change, retain_as_learners)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::Fatal(fatal))) => Err(StoreError::Fatal(fatal.to_string())),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Err(self.not_leader_error(&forward))
            }
            Ok(Err(RaftError::APIError(error))) => {
                Err(StoreError::Rejected(format!("failed to change raft membership: {error}")))
            }
            Err(_) => Err(StoreError::Timeout { waited }),
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::id::IdBuf;

    use super::*;

    fn group(reachable: &[bool]) -> Vec<MemberState> {
        let state = |(n, reachable): (usize, &bool)| MemberState {
            member: Member {
                raft_id: n as u64,
                node_id: IdBuf::new(format!("m{n}")),
                addr: String::new(),
            },
            is_voter: true,
            reachable: *reachable,
            is_leader: n == 0,
        };
        reachable.iter().enumerate().map(state).collect()
    }

    #[test]
    fn allows_removal_that_keeps_quorum() {
        let healthy = group(&[true, true, true]);
        check_removal(&healthy, &healthy[1].member).unwrap();
        let one_down = group(&[true, true, false]);
        check_removal(&one_down, &one_down[2].member).unwrap();
    }

    #[test]
    fn rejects_removal_that_loses_quorum() {
        let one_down = group(&[true, true, false]);
        let error = check_removal(&one_down, &one_down[1].member).unwrap_err().to_string();
        assert_eq!(
            error,
            "removing manager m1 would cause a loss of quorum (3 managers, 2 reachable, quorum \
             2; after removal: 2 managers, quorum 2, reachable 1); restore or remove these \
             managers first: m2"
        );
        let alone = group(&[true]);
        assert!(check_removal(&alone, &alone[0].member).is_err());
    }
}
