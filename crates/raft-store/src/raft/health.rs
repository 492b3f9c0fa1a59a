//! The health of the members, as judged by the leader.
//!
//! Heartbeats show only that a process runs. A follower is healthy if its log advances, and the
//! leader if a majority can call it and its disk completes writes. An unhealthy leader hands over,
//! but only if the other members can elect a successor without it. It stays out of that election,
//! and cannot win a later one while it is broken, because its log then lags.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::errors::Fatal;

use super::Types;
use super::consensus::Consensus;
use super::peers::PeerRecord;
use crate::erased_arc::ErasedArc;
use crate::member::{Member, MemberFault, MemberState};
use crate::quorum::quorum;

/// Time after which a lagging log that does not advance is stuck, in election timeouts.
const STUCK_FACTOR: u32 = 5;
/// Time for which two members must have responded before a failed connection between them is a
/// fault, in election timeouts. Until then, the result may date from an outage of either.
const SETTLE_FACTOR: u32 = 5;
/// Time for which a former leader waits for its successor, in base election timeouts. It is limited
/// because the successor may fail, and the remaining members may lack entries.
const SUCCESSION_FACTOR: u32 = 5;
/// Number of times that a former leader looks for its successor at the pace of heartbeats.
const SUCCESSOR_PROBES: usize = 8;
/// Time for which a peer's request is evidence that it runs. Longer than a round of probes.
const RECENT_CALL: Duration = Duration::from_secs(15);

/// The replication to each follower in one term.
#[derive(Default)]
pub(crate) struct Replication {
    term: u64,
    /// By Raft ID.
    followers: BTreeMap<u64, Follower>,
}

/// The durations are sums of ticks, so that a pause of the leader does not count.
#[derive(Debug, Clone, Copy, Default)]
struct Follower {
    match_index: Option<u64>,
    /// Time for which it has responded to heartbeats with an incomplete log, but accepted no entry.
    stuck_for: Duration,
    /// Time for which it has been considered unreachable.
    silent_for: Duration,
    /// Time for which it has responded without an interruption.
    responsive_for: Duration,
    was_disk_stalled: bool,
}

impl Follower {
    fn tick(&mut self, tick: Duration, responds: bool, match_index: Option<u64>, last_index: u64) {
        let is_stuck =
            responds && match_index == self.match_index && match_index < Some(last_index);
        self.stuck_for = if is_stuck { self.stuck_for + tick } else { Duration::ZERO };
        self.silent_for = if responds { Duration::ZERO } else { self.silent_for + tick };
        self.responsive_for = if responds { self.responsive_for + tick } else { Duration::ZERO };
        self.match_index = match_index;
    }

    /// Gives a follower whose disk has recovered the full time to catch up.
    fn record_disk(&mut self, is_stalled: bool) {
        if self.was_disk_stalled && !is_stalled {
            self.stuck_for = Duration::ZERO;
        }
        self.was_disk_stalled = is_stalled;
    }
}

/// A reachable voter other than the leader.
#[derive(Debug, Clone, Default)]
struct Candidate {
    raft_id: u64,
    match_index: Option<u64>,
    /// If it cannot call the leader, the number of other voters that it can call.
    complaint: Option<usize>,
    /// Whether another follower cannot open a new connection to it.
    rejects_connections: bool,
    /// Whether the leader cannot open a new connection to it.
    rejects_leader: bool,
    /// The number of voters to which it cannot open a new connection.
    rejected_by: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Handover {
    successor: u64,
    reason: &'static str,
}

/// Decides whether the leader of `voter_count` voters hands over. If its disk is stalled,
/// `stalled_at` is the first index that it has not written.
fn decide(
    voter_count: usize,
    candidates: &[Candidate],
    stalled_at: Option<u64>,
) -> Option<Handover> {
    let majority = quorum(voter_count);

    let mut eligible: Vec<&Candidate> = Vec::new();
    let reason = if let Some(index) = stalled_at {
        // If the followers have not written the entry either, their disks are no better.
        eligible.extend(candidates.iter().filter(|c| c.match_index >= Some(index)));
        "its disk does not complete writes"
    } else if candidates.iter().filter(|c| c.rejects_leader).count() >= majority {
        // The followers cannot notice that the leader has run out of file descriptors, because its
        // kernel still completes their connections.
        eligible.extend(candidates.iter().filter(|c| c.rejects_leader));
        "it cannot open a connection to a majority of the managers"
    } else {
        eligible.extend(candidates.iter().filter(|c| c.complaint.is_some()));
        "a majority of the managers cannot connect to it"
    };

    // The eligible followers must form a majority without the leader.
    if eligible.len() < majority {
        return None;
    }

    // A follower that cannot call a majority could not win the election.
    eligible.retain(|c| c.complaint.is_none_or(|reachable| reachable + 1 >= majority));
    // A successor with the same firewall rule would hand the leadership back.
    eligible.retain(|c| !c.rejects_connections);
    // So would one that cannot open connections either.
    eligible.retain(|c| c.rejected_by < majority);

    // The longest log needs the least replication before the transfer.
    let successor = eligible.into_iter().max_by_key(|c| c.match_index)?;
    Some(Handover { successor: successor.raft_id, reason })
}

/// Monitors the followers while this member leads, and probes its peers otherwise. Runs until the
/// core stops.
pub(crate) async fn run(consensus: ErasedArc<Consensus>) {
    consensus.introduce().await;

    tokio::select! {
        biased;
        () = monitor(&consensus) => {}
        () = consensus.check_connections() => {}
    }
}

async fn monitor(consensus: &Consensus) {
    let mut was_due = false;
    loop {
        consensus.resolve_fork();

        if !consensus.leadership().is_leader {
            was_due = false;
            consensus.timer.sleep(consensus.timer.election_timeout()).await;
            if !consensus.leadership().is_leader {
                consensus.probe_as_follower().await;
            }
            continue;
        }

        // A single member has no followers to monitor and no successor.
        if consensus.group_members().len() < 2 {
            consensus.timer.sleep(consensus.timer.election_timeout()).await;
            continue;
        }
        consensus.timer.sleep(consensus.timer.heartbeat_interval()).await;
        consensus.track_replication();

        // After a pause of this process, the disk seems stalled until its thread has run again, so
        // the decision must hold for two ticks.
        let handover = consensus.due_handover();
        if let Some(handover) = handover.filter(|_| was_due)
            && consensus.hand_over(handover).await.is_err()
        {
            return;
        }
        was_due = handover.is_some();
    }
}

/// Stores the progress that this member sees of the others. Runs until the log fails or closes.
pub(crate) async fn store_witnessed(consensus: ErasedArc<Consensus>) {
    let log = &consensus.admission.log;
    while log.store_next_witnessed().await.is_ok() {
        // A member that is joining may know no membership yet.
        let members = consensus.group_members();
        if members.iter().any(|member| member.raft_id == consensus.raft_id) {
            log.retain_witnessed(|id| members.iter().any(|member| member.raft_id == *id));
        }
    }
}

impl Consensus {
    /// Advances the timers of all followers by one heartbeat interval.
    fn track_replication(&self) {
        let tick = self.timer.heartbeat_interval();
        let members = self.responsive_members();
        let match_indexes = self.match_indexes();
        let last_index = self.last_log_index();
        let term = self.current_term();

        // A snapshot can take minutes, and the log advances only at its end. A member whose disk is
        // stalled falls behind until it is sent one too, but can never install it.
        let mut stalled = Vec::new();
        let mut receiving = Vec::new();
        for state in members.iter().filter(|state| state.reachable) {
            let id = state.member.raft_id;
            if self.peer_record(id).is_disk_stalled {
                stalled.push(id);
            } else if self.peers.is_sending_snapshot(id) {
                receiving.push(id);
            }
        }

        let is_member = |id: &u64| members.iter().any(|state| state.member.raft_id == *id);
        self.peers.state().records.retain(|id, _| is_member(id));

        let mut replication = self.replication.lock();

        // The observations of an earlier term are outdated.
        if replication.term != term {
            *replication = Replication { term, ..Replication::default() };
        }
        replication.followers.retain(|id, _| is_member(id));

        for state in members.iter().filter(|state| !state.is_leader) {
            let id = state.member.raft_id;
            let tick = if receiving.contains(&id) { Duration::ZERO } else { tick };
            let follower = replication.followers.entry(id).or_default();
            follower.record_disk(stalled.contains(&id));
            follower.tick(tick, state.reachable, match_indexes.get(&id).copied(), last_index);
        }
    }

    fn follower(&self, raft_id: u64) -> Follower {
        let term = self.current_term();
        let replication = self.replication.lock();
        let follower = replication.followers.get(&raft_id).filter(|_| replication.term == term);
        follower.copied().unwrap_or_default()
    }

    /// Returns whether a member responds to heartbeats, but has not accepted entries for seconds.
    pub(crate) fn is_stuck(&self, raft_id: u64) -> bool {
        self.follower(raft_id).stuck_for >= self.timer.election_timeout() * STUCK_FACTOR
    }

    /// Returns the record of a member, without a complaint about an earlier leader.
    fn peer_record(&self, raft_id: u64) -> PeerRecord {
        let term = self.current_term();
        let mut record = self.peers.state().records.get(&raft_id).cloned().unwrap_or_default();
        record.complaint = record.complaint.filter(|complaint| complaint.term == term);
        record
    }

    /// Returns the handover that the current observations justify, if any.
    fn due_handover(&self) -> Option<Handover> {
        // This runs on every heartbeat, so the healthy case returns early.
        let is_disk_stalled = self.peers.is_disk_stalled();
        let has_complaint = self.peers.state().records.values().any(|r| r.complaint.is_some());
        let rejected_by = self.peers.state().rejected_by.clone();
        if !is_disk_stalled && !has_complaint && rejected_by.is_empty() {
            return None;
        }

        let mut voters = self.member_states();
        voters.retain(|state| state.is_voter);
        let is_voter = |id: u64| voters.iter().any(|state| state.member.raft_id == id);

        let mut candidates = Vec::new();
        for state in voters.iter().filter(|state| state.reachable && !state.is_leader) {
            let raft_id = state.member.raft_id;
            let record = self.peer_record(raft_id);
            if record.is_disk_stalled {
                continue;
            }

            let complaint = record.complaint.map(|complaint| {
                complaint.reachable.into_iter().filter(|id| is_voter(*id)).count()
            });
            let match_index = self.follower(raft_id).match_index;
            let rejects_connections = voters.iter().any(|other| {
                other.reachable
                    && self.peer_record(other.member.raft_id).rejected_by.contains(&raft_id)
            });

            // A failed connection to a follower that has just returned may predate its restart.
            let settle_time = self.timer.election_timeout() * SETTLE_FACTOR;
            let rejects_leader = rejected_by.contains(&raft_id)
                && self.follower(raft_id).responsive_for >= settle_time;
            candidates.push(Candidate {
                raft_id,
                match_index,
                complaint,
                rejects_connections,
                rejects_leader,
                rejected_by: record.rejected_by.iter().filter(|id| is_voter(**id)).count(),
            });
        }

        let stalled_at = is_disk_stalled.then(|| self.admission.log.durable_end());
        decide(voters.len(), &candidates, stalled_at)
    }

    async fn hand_over(&self, handover: Handover) -> Result<(), Fatal<Types>> {
        tracing::warn!(reason = handover.reason, "this manager hands over the leadership");

        // This member's log is still complete, so it could defeat a successor with a slower disk.
        self.timer.suspend_elections(self.timer.base_election_timeout() * SUCCESSION_FACTOR);
        self.raft.trigger().transfer_leader(handover.successor).await?;

        // The successor may be unable to send heartbeats to this member, so probe for it.
        for _ in 0..SUCCESSOR_PROBES {
            self.timer.sleep(self.timer.heartbeat_interval()).await;
            self.probe_all().await;
            if self.leadership().leader.is_some_and(|leader| leader.raft_id != self.raft_id) {
                break;
            }
        }
        Ok(())
    }

    /// Returns the faults of all voters. Empty unless this member leads.
    pub(crate) fn faults(&self) -> Vec<(Member, MemberFault)> {
        let leadership = self.leadership();
        let Some(leader) = leadership.leader.filter(|_| leadership.is_leader) else {
            return Vec::new();
        };
        let mut voters = self.responsive_members();
        voters.retain(|state| state.is_voter);

        // If no follower can call the leader, one fault explains all of their complaints.
        let mut complaints = Vec::new();
        for state in voters.iter().filter(|state| state.reachable && !state.is_leader) {
            complaints.push(self.peer_record(state.member.raft_id).complaint);
        }
        let is_leader_blocked = !complaints.is_empty() && complaints.iter().all(Option::is_some);

        let mut faults = Vec::new();
        for state in &voters {
            let record = self.peer_record(state.member.raft_id);
            let fault = if !state.is_leader {
                match self.follower_fault(state, &record, &leader) {
                    Some(MemberFault::CannotReachLeader { .. }) if is_leader_blocked => None,
                    fault => fault,
                }
            } else if self.peers.is_disk_stalled() {
                Some(MemberFault::DiskStalled)
            } else {
                is_leader_blocked.then_some(MemberFault::RejectsConnections)
            };
            faults.extend(fault.map(|fault| (state.member.clone(), fault)));

            if let Some((addr, probed_at)) = record.last_clone
                && probed_at.elapsed() < RECENT_CALL
            {
                faults.push((state.member.clone(), MemberFault::Cloned { addr }));
            }
        }

        // A member that has another fault explains the failed connections from and to it.
        voters.retain(|state| {
            let id = state.member.raft_id;
            let is_explained = faults
                .iter()
                .any(|(member, fault)| member.raft_id == id && *fault != MemberFault::Reverted);
            let settle_time = self.timer.election_timeout() * SETTLE_FACTOR;
            !is_explained && (state.is_leader || self.follower(id).responsive_for >= settle_time)
        });
        faults.extend(self.connection_faults(&voters));
        faults
    }

    /// Returns the followers among `voters` that accept no new connections from some of the others.
    /// The connections to the leader are the subject of complaints.
    fn connection_faults(&self, voters: &[MemberState]) -> Vec<(Member, MemberFault)> {
        let mut faults = Vec::new();
        for target in voters.iter().filter(|state| !state.is_leader) {
            let mut rejected: Vec<&MemberState> = voters.iter().collect();
            rejected.retain(|source| self.is_rejected(source, target.member.raft_id));

            // If all other voters fail to connect, the fault is the target's. Otherwise, it is
            // reported for each source.
            if rejected.len() + 1 == voters.len() && !rejected.is_empty() {
                faults.push((target.member.clone(), MemberFault::RejectsConnections));
                continue;
            }
            for source in rejected {
                let fault = MemberFault::CannotReachPeer { peer: target.member.clone() };
                faults.push((source.member.clone(), fault));
            }
        }
        faults
    }

    /// Returns whether `source` cannot open a new connection to the member `target`.
    fn is_rejected(&self, source: &MemberState, target: u64) -> bool {
        if source.is_leader {
            return self.peers.state().rejected_by.contains(&target);
        }
        self.peer_record(source.member.raft_id).rejected_by.contains(&target)
    }

    fn follower_fault(
        &self,
        state: &MemberState,
        record: &PeerRecord,
        leader: &Member,
    ) -> Option<MemberFault> {
        let raft_id = state.member.raft_id;

        // A new leader has not had a response from every member yet.
        let silent_for = self.follower(raft_id).silent_for;
        if silent_for >= self.timer.election_timeout() {
            // A follower that does not respond, but has sent a request since, is still running.
            let is_running =
                record.called_at.is_some_and(|at| at.elapsed() < silent_for.min(RECENT_CALL));
            return Some(match (is_running, record.is_disk_stalled) {
                (true, true) => MemberFault::DiskStalled,
                (true, false) => MemberFault::RejectsConnections,
                (false, _) => MemberFault::Unreachable,
            });
        }

        if self.is_stuck(raft_id) && record.is_disk_stalled {
            Some(MemberFault::DiskStalled)
        } else if self.is_stuck(raft_id) {
            Some(MemberFault::NotReplicating)
        } else if record.complaint.is_some() {
            Some(MemberFault::CannotReachLeader { leader: leader.clone() })
        } else {
            record.was_reverted.then_some(MemberFault::Reverted)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_secs(1);

    fn candidate(raft_id: u64, match_index: u64, complaint: Option<usize>) -> Candidate {
        Candidate { raft_id, match_index: Some(match_index), complaint, ..Candidate::default() }
    }

    fn successor(voters: usize, candidates: &[Candidate], stalled_at: Option<u64>) -> Option<u64> {
        decide(voters, candidates, stalled_at).map(|handover| handover.successor)
    }

    #[test]
    fn follower_is_not_stuck_once_its_disk_has_recovered() {
        let mut follower = Follower { match_index: Some(1), ..Follower::default() };
        for _ in 0..10 {
            follower.record_disk(true);
            follower.tick(TICK, true, Some(1), 2);
        }
        assert_eq!(follower.stuck_for, TICK * 10);

        follower.record_disk(false);
        assert_eq!(follower.stuck_for, Duration::ZERO);
    }

    #[test]
    fn hands_over_to_the_longest_log_if_a_majority_cannot_call_the_leader() {
        let both = [candidate(2, 10, Some(1)), candidate(3, 9, Some(1))];
        assert_eq!(successor(3, &both, None), Some(2));

        let one = [candidate(2, 10, Some(1)), candidate(3, 10, None)];
        assert_eq!(successor(3, &one, None), None);
    }

    #[test]
    fn stays_if_the_others_cannot_elect_a_successor() {
        let isolated = [candidate(2, 10, Some(0)), candidate(3, 10, Some(0))];
        assert_eq!(successor(3, &isolated, None), None);
        assert_eq!(successor(2, &[candidate(2, 10, Some(0))], None), None);

        let blocked = |id| Candidate { rejects_connections: true, ..candidate(id, 10, Some(1)) };
        assert_eq!(successor(3, &[blocked(2), blocked(3)], None), None);
        assert_eq!(successor(3, &[blocked(2), candidate(3, 9, Some(1))], None), Some(3));
    }

    /// Two managers without file descriptors would otherwise pass the leadership back and forth.
    #[test]
    fn successor_must_be_able_to_open_connections() {
        let healthy = |id| Candidate { rejects_leader: true, ..candidate(id, 10, None) };
        assert!(successor(3, &[healthy(2), healthy(3)], None).is_some());

        let exhausted = Candidate { rejected_by: 2, ..healthy(2) };
        let unreached = Candidate { rejects_connections: true, ..healthy(3) };
        assert_eq!(successor(3, &[exhausted, unreached], None), None);
    }

    #[test]
    fn stalled_disk_hands_over_only_to_faster_disks() {
        let followers = [candidate(2, 11, None), candidate(3, 10, None)];
        assert_eq!(successor(3, &followers, Some(10)), Some(2));
        assert_eq!(successor(3, &followers, Some(11)), None);
    }

    #[test]
    fn follower_is_stuck_only_while_it_lags_without_advancing() {
        let mut follower = Follower::default();
        let mut stuck_for = |match_index, last_index| {
            follower.tick(TICK, true, Some(match_index), last_index);
            follower.stuck_for
        };

        assert_eq!([stuck_for(5, 5), stuck_for(5, 5)], [Duration::ZERO; 2]);
        assert_eq!([stuck_for(5, 9), stuck_for(5, 9)], [TICK, TICK * 2]);
        assert_eq!(stuck_for(6, 9), Duration::ZERO);
    }
}
