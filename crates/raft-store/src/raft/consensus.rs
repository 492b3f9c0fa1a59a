//! A running Raft core in this crate's terms: proposes commands, confirms reads, tells who leads and which members answer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{
    ClientWriteError, Fatal, ForwardToLeader, LinearizableReadError, RaftError,
};
use openraft::impls::ProgressResponder;
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft::{Instant as _, RaftMetrics, ReadPolicy};
use tokio::time::{Instant, timeout};

use super::admission::Admission;
use super::election_timer::ElectionTimer;
use super::{Command, Raft, Types};
use crate::error::StoreError;
use crate::member::{Leadership, Member, MemberState};
use crate::quorum::QuorumStatus;

/// The error text once the core has stopped.
pub(crate) const STOPPED: &str = "the raft core has stopped";

/// A Raft core and what it was configured with.
pub(crate) struct Consensus {
    pub(crate) raft: Raft,
    pub(crate) raft_id: u64,
    /// Whether the log on disk was that of a group when it was opened.
    pub(crate) resumed: bool,
    /// Whether there is room for what is proposed.
    pub(crate) admission: Admission,
    pub(crate) timer: ElectionTimer,
    /// How long a write or a read may wait for a majority.
    pub(crate) commit_timeout: Duration,
}

/// Why a proposal was not applied.
pub(crate) enum ProposeError {
    /// Nothing was changed: decide again.
    Retry(StoreError),
    Failed(StoreError),
}

impl Consensus {
    pub(crate) fn metrics(&self) -> RaftMetrics<Types> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Whether any membership ever reached this replica.
    pub(crate) fn in_group(&self) -> bool {
        self.resumed || self.metrics().membership_config.nodes().next().is_some()
    }

    /// The term this replica leads, once all that was committed before it is applied here.
    pub(crate) async fn leader_term(&self) -> Result<u64, StoreError> {
        let mut metrics = self.raft.metrics();
        let deadline = Instant::now() + self.commit_timeout;
        loop {
            {
                let current = metrics.borrow_watched();
                if !is_elected(&current) {
                    return Err(StoreError::NotLeader { leader: current_leader(&current) });
                }
                if is_caught_up(&current) {
                    return Ok(current.current_term);
                }
            }
            match tokio::time::timeout_at(deadline, metrics.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(StoreError::Fatal(STOPPED.to_owned())),
                Err(_) => return Err(self.no_quorum()),
            }
        }
    }

    /// As [`Self::leading`], but waits for the election first.
    pub(crate) async fn wait_for_leadership(&self) -> Result<(), StoreError> {
        let elected = async {
            let mut metrics = self.raft.metrics();
            while !is_elected(&metrics.borrow_watched()) {
                metrics.changed().await.map_err(|_| StoreError::Fatal(STOPPED.to_owned()))?;
            }
            self.leader_term().await.map(|_| ())
        };
        timeout(self.commit_timeout, elected).await.unwrap_or_else(|_| Err(self.no_quorum()))
    }

    /// Whether this replica leads this term, with all applied that was committed before it.
    pub(crate) fn is_leader_in(&self, term: u64) -> bool {
        let metrics = self.raft.metrics();
        let current = metrics.borrow_watched();
        is_elected(&current) && is_caught_up(&current) && current.current_term == term
    }

    /// Index of the last entry of the log, 0 for an empty one. May lag a little.
    pub(crate) fn last_log_index(&self) -> u64 {
        self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0)
    }

    /// Proposes a command that was decided in `term`, and waits, however long, until it is applied
    /// here or never will be.
    pub(crate) async fn propose(&self, term: u64, command: Command) -> Result<(), ProposeError> {
        self.admission.check().map_err(ProposeError::Failed)?;
        let (responder, reply) = ProgressResponder::complete_only();
        let leader = CommittedLeaderId::new(term);
        let write = self.raft.write(command).with_leader(leader).responder(responder);
        write.await.map_err(|fatal| fatal_error(&fatal))?;
        let reply = reply.await.map_err(|_| stopped_error())?;
        let reply = reply.map_err(|error| self.map_write_error(&error))?;
        reply.data.0.map_err(ProposeError::Retry)
    }

    fn map_write_error(&self, error: &ClientWriteError<Types>) -> ProposeError {
        match error {
            // Leadership went away and came back between deciding and proposing.
            ClientWriteError::ForwardToLeader(forward)
                if forward.leader_id == Some(self.raft_id) =>
            {
                ProposeError::Retry(self.forward_error(forward))
            }
            ClientWriteError::ForwardToLeader(forward) => {
                ProposeError::Failed(self.forward_error(forward))
            }
            // Another leader took over; the command may have reached it.
            _ => ProposeError::Failed(StoreError::Timeout { waited: self.commit_timeout }),
        }
    }

    /// Waits until all that was acknowledged anywhere before this call is applied here.
    pub(crate) async fn read_barrier(&self) -> Result<(), StoreError> {
        self.barrier().await.map(|_| ())
    }

    /// Confirms what was decided in `term` and writes nothing: nobody else has led since.
    pub(crate) async fn confirm(&self, term: u64) -> Result<(), ProposeError> {
        match self.barrier().await {
            Ok(current_term) if current_term == term => Ok(()),
            // Leadership went away and came back.
            Ok(_) => {
                Err(ProposeError::Retry(StoreError::Rejected("another term has begun".into())))
            }
            Err(error) => Err(ProposeError::Failed(error)),
        }
    }

    /// As [`Self::read_barrier`]; the term that this replica leads.
    async fn barrier(&self) -> Result<u64, StoreError> {
        let read = self.raft.ensure_linearizable(ReadPolicy::ReadIndex);
        match timeout(self.commit_timeout, read).await {
            // The index to read at belongs to the leadership that gave it.
            Ok(Ok(read)) => Ok(read.log_id().leader_id.term),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                Err(self.forward_error(&forward))
            }
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) | Err(_) => {
                Err(self.no_quorum())
            }
            Ok(Err(RaftError::Fatal(fatal))) => Err(StoreError::Fatal(fatal.to_string())),
        }
    }

    pub(crate) fn forward_error(&self, forward: &ForwardToLeader<Types>) -> StoreError {
        if let (Some(id), Some(address)) = (forward.leader_id, &forward.leader_node) {
            return StoreError::NotLeader { leader: Some(address.member(id)) };
        }
        let metrics = self.metrics();
        if is_elected(&metrics) {
            self.no_quorum()
        } else {
            StoreError::NotLeader { leader: current_leader(&metrics) }
        }
    }

    /// The error that names the managers that do not answer.
    pub(crate) fn no_quorum(&self) -> StoreError {
        let members = self.members();
        let metrics = self.metrics();
        // While the voters are changed, a majority of the old ones and of the new ones must answer.
        let configs = metrics.membership_config.membership().get_joint_config();
        let status_for = |voters: &BTreeSet<u64>| {
            let voter = |m: &&MemberState| voters.contains(&m.member.raft_id);
            QuorumStatus::new(members.iter().filter(voter))
        };
        let statuses: Vec<QuorumStatus<'_>> = configs.iter().map(status_for).collect();
        let failing = statuses.iter().find(|statuses| !statuses.has_quorum()).or(statuses.first());
        let reason =
            failing.map_or_else(|| "there are no managers".to_owned(), QuorumStatus::to_string);
        StoreError::NoQuorum { reason }
    }

    /// All members, ordered by Raft id.
    pub(crate) fn members(&self) -> Vec<MemberState> {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        // While it is let in or removed, a majority of either group must be had without it.
        let configs = membership.get_joint_config();
        let (is_leader, lease) = (is_elected(&metrics), self.timer.lease());
        let is_reachable = |id: &u64| match (&metrics.heartbeat, &metrics.replication) {
            _ if *id == self.raft_id => true,
            (Some(heartbeat), _) if is_leader => heartbeat
                .get(id)
                .copied()
                .flatten()
                .is_some_and(|acked_at| acked_at.elapsed() < lease),
            _ => metrics.current_leader == Some(*id),
        };
        let states = membership.nodes().map(|(id, address)| MemberState {
            member: address.member(*id),
            voter: configs.iter().all(|voters| voters.contains(id)),
            reachable: is_reachable(id),
            is_leader: metrics.current_leader == Some(*id),
        });
        states.collect()
    }

    /// Who is in the group and where, ordered by Raft id.
    pub(crate) fn group(&self) -> Vec<Member> {
        let metrics = self.raft.metrics();
        let current = metrics.borrow_watched();
        current.membership_config.nodes().map(|(id, address)| address.member(*id)).collect()
    }

    /// Index up to which each member's log is known to equal the leader's; empty on others.
    pub(crate) fn match_indexes(&self) -> BTreeMap<u64, u64> {
        let replication = self.metrics().replication.unwrap_or_default();
        replication.into_iter().filter_map(|(id, log_id)| Some((id, log_id?.index))).collect()
    }

    /// Who leads. This replica counts as leading only while a majority answers it.
    pub(crate) fn leadership(&self) -> Leadership {
        let metrics = self.metrics();
        let is_sole_voter = metrics.membership_config.voter_ids().eq([self.raft_id]);
        let lease = self.timer.lease();
        let confirmed = is_sole_voter
            || metrics
                .last_quorum_acked
                .as_ref()
                .is_some_and(|acked_at| acked_at.elapsed() < lease);
        let is_leader = is_elected(&metrics) && is_caught_up(&metrics) && confirmed;
        let is_remote = metrics.current_leader.is_some_and(|id| id != self.raft_id);
        let leader = if is_leader || is_remote { current_leader(&metrics) } else { None };
        Leadership { term: metrics.current_term, leader, is_leader }
    }
}

/// Whether this replica was elected and knows of no later election.
pub(crate) fn is_elected(metrics: &RaftMetrics<Types>) -> bool {
    metrics.state.is_leader() && metrics.current_leader == Some(metrics.id)
}

/// Whether an entry of the current term is applied: then all before it is.
fn is_caught_up(metrics: &RaftMetrics<Types>) -> bool {
    metrics.last_applied.is_some_and(|log_id| log_id.leader_id.term == metrics.current_term)
}

fn current_leader(metrics: &RaftMetrics<Types>) -> Option<Member> {
    let id = metrics.current_leader?;
    let address = metrics.membership_config.membership().get_node(&id)?;
    Some(address.member(id))
}

fn fatal_error(fatal: &Fatal<Types>) -> ProposeError {
    ProposeError::Failed(StoreError::Fatal(fatal.to_string()))
}

fn stopped_error() -> ProposeError {
    ProposeError::Failed(StoreError::Fatal(STOPPED.to_owned()))
}
