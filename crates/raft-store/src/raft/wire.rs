//! Private protobuf messages for log records, Raft RPCs and snapshots.
//!
//! Fields may only be added. Older replicas ignore unknown fields.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::vote::RaftLeaderId;
use openraft::vote::leader_id_std::CommittedLeaderId;
use prost::Message;
use prost::bytes::Bytes;
use swarm_api::id::IdBuf;
use swarm_api::{Object, RaftMember};

use super::reversion::Progress;
use super::{
    Command, Entry, LogId, Membership, NodeAddress, SnapshotMeta, StoredMembership, Types, Vote,
};
use crate::tables::state::State;
use crate::tables::terms::{RecentTerms, Term};

/// Error for a message that is corrupted or was sent by an incompatible version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to decode {0}")]
pub(crate) struct WireError(pub(crate) &'static str);

/// Values of [`WireAppendResponse::outcome`].
mod append_outcome {
    pub(super) const SUCCESS: u32 = 0;
    pub(super) const CONFLICT: u32 = 2;
    pub(super) const HIGHER_VOTE: u32 = 3;
    pub(super) const FORKED: u32 = 4;
}

/// Values of [`WireTransferResponse::outcome`].
mod transfer_outcome {
    pub(super) const ACCEPTED: u32 = 0;
    pub(super) const VOTE_CHANGED: u32 = 1;
    pub(super) const LOG_NOT_FLUSHED: u32 = 2;
}

/// Term and index of a log entry.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct LogIdRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) index: u64,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct VoteRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) raft_id: u64,
    #[prost(bool, tag = "3")]
    pub(crate) committed: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct VoterSet {
    #[prost(uint64, repeated, tag = "1")]
    pub(crate) ids: Vec<u64>,
}

/// Raft membership: the voter sets (two during joint consensus) and all members.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct MembershipRecord {
    #[prost(message, repeated, tag = "1")]
    pub(crate) configs: Vec<VoterSet>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) members: Vec<RaftMember>,
}

/// Log entry. An entry without a command or membership is a leader's blank entry.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct EntryRecord {
    #[prost(message, optional, tag = "1")]
    pub(crate) position: Option<LogIdRecord>,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(crate) command: Option<Bytes>,
    #[prost(message, optional, tag = "3")]
    pub(crate) membership: Option<MembershipRecord>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WireAppendRequest {
    #[prost(uint64, tag = "1")]
    pub(crate) target: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) vote: Option<VoteRecord>,
    #[prost(message, optional, tag = "3")]
    pub(crate) prev_log_id: Option<LogIdRecord>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) entries: Vec<EntryRecord>,
    #[prost(message, optional, tag = "5")]
    pub(crate) leader_commit: Option<LogIdRecord>,
    /// Set for heartbeats. The response only acknowledges leadership and carries no log
    /// information.
    #[prost(message, optional, tag = "6")]
    pub(crate) heartbeat: Option<Heartbeat>,
    /// Checksum of the entry `prev_log_id`, if the leader has it in memory.
    #[prost(fixed32, optional, tag = "7")]
    pub(crate) prev_checksum: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Heartbeat {
    /// Election timeout requested by the leader, in milliseconds.
    #[prost(uint32, tag = "1")]
    pub(crate) election_timeout_ms: u32,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct WireAppendResponse {
    /// One of the constants in [`append_outcome`].
    #[prost(uint32, tag = "1")]
    pub(crate) outcome: u32,
    #[prost(message, optional, tag = "3")]
    pub(crate) vote: Option<VoteRecord>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct WireVoteRequest {
    #[prost(uint64, tag = "1")]
    pub(crate) target: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) vote: Option<VoteRecord>,
    #[prost(message, optional, tag = "3")]
    pub(crate) last_log_id: Option<LogIdRecord>,
    #[prost(bool, tag = "4")]
    pub(crate) leadership_transfer: bool,
    /// Whether this is a pre-vote, which does not change the recipient's vote.
    #[prost(bool, tag = "5")]
    pub(crate) pre_vote: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct WireVoteResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) vote: Option<VoteRecord>,
    #[prost(bool, tag = "2")]
    pub(crate) granted: bool,
    #[prost(message, optional, tag = "3")]
    pub(crate) last_log_id: Option<LogIdRecord>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct WireTransferRequest {
    #[prost(uint64, tag = "1")]
    pub(crate) target: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) from_leader: Option<VoteRecord>,
    #[prost(uint64, tag = "3")]
    pub(crate) to_raft_id: u64,
    #[prost(message, optional, tag = "4")]
    pub(crate) last_log_id: Option<LogIdRecord>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct WireTransferResponse {
    /// One of the constants in [`transfer_outcome`].
    #[prost(uint32, tag = "1")]
    pub(crate) outcome: u32,
    #[prost(message, optional, tag = "2")]
    pub(crate) expected_vote: Option<VoteRecord>,
    #[prost(message, optional, tag = "3")]
    pub(crate) actual_vote: Option<VoteRecord>,
    #[prost(message, optional, tag = "4")]
    pub(crate) expected_last: Option<LogIdRecord>,
    #[prost(message, optional, tag = "5")]
    pub(crate) actual_last: Option<LogIdRecord>,
}

/// Suffix of every request and response except snapshots. Protobuf merges concatenated messages,
/// so no RPC message may use its tag.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Envelope {
    #[prost(message, optional, tag = "15")]
    pub(crate) status: Option<PeerStatus>,
}

/// The state of the sender of a message.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PeerStatus {
    #[prost(uint64, tag = "1")]
    pub(crate) raft_id: u64,
    /// Raft ID of the recipient.
    #[prost(uint64, tag = "2")]
    pub(crate) target: u64,
    /// The state of the sender's disk.
    #[prost(message, optional, tag = "3")]
    pub(crate) progress: Option<ProgressRecord>,
    /// The highest progress that the recipient has reported to the sender.
    #[prost(message, optional, tag = "4")]
    pub(crate) seen: Option<ProgressRecord>,
    #[prost(message, optional, tag = "5")]
    pub(crate) complaint: Option<LeaderComplaint>,
    #[prost(bool, tag = "6")]
    pub(crate) is_disk_stalled: bool,
    #[prost(bool, tag = "7")]
    pub(crate) was_reverted: bool,
    /// Raft IDs of the members to which the sender cannot open a new connection.
    #[prost(uint64, repeated, tag = "12")]
    pub(crate) rejected_by: Vec<u64>,
    /// The highest progress that the sender knows of each member, by Raft ID.
    #[prost(btree_map = "uint64, message", tag = "8")]
    pub(crate) group: BTreeMap<u64, ProgressRecord>,
    /// Whether the message is a leader's append request.
    #[prost(bool, tag = "9")]
    pub(crate) is_from_leader: bool,
    #[prost(message, optional, tag = "10")]
    pub(crate) stamps_version: Option<StampsVersion>,
    /// Omitted if the recipient is known to have this version or a later one.
    #[prost(message, optional, tag = "11")]
    pub(crate) stamps: Option<Stamps>,
    /// The history that the sender has applied. See `fork`.
    #[prost(message, optional, tag = "13")]
    pub(crate) terms: Option<RecentTerms>,
    /// Set instead of a response if the `terms` of the request are from another history.
    #[prost(bool, tag = "14")]
    pub(crate) has_rejected_history: bool,
    /// Whether the sender receives heartbeats, or leads with a quorum.
    #[prost(bool, tag = "15")]
    pub(crate) has_leader: bool,
}

/// The disk stamps that a leader has noted. See `log/stamps`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Stamps {
    #[prost(message, required, tag = "1")]
    pub(crate) version: StampsVersion,
    /// By node ID.
    #[prost(btree_map = "string, uint64", tag = "2")]
    pub(crate) by_node: BTreeMap<String, u64>,
}

/// Orders the states of [`Stamps`]. That of a later leader is always newer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(crate) struct StampsVersion {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) sequence: u64,
}

/// The highest progress that a member has seen of each member, by Raft ID, and of the nodes.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct WitnessedRecord {
    #[prost(btree_map = "uint64, message", tag = "1")]
    pub(crate) members: BTreeMap<u64, ProgressRecord>,
    #[prost(message, required, tag = "2")]
    pub(crate) stamps: Stamps,
}

/// Marks a log that contradicts that of the group.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DivergedRecord {
    #[prost(string, tag = "1")]
    pub(crate) reason: String,
    /// Whether the log has committed entries that the group has lost.
    #[prost(bool, tag = "2")]
    pub(crate) has_lost_writes: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct ProgressRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) last: Option<LogIdRecord>,
}

/// A follower's report that it cannot call the leader of a term.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeaderComplaint {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    /// Raft IDs of the members that it can call.
    #[prost(uint64, repeated, tag = "2")]
    pub(crate) reachable: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WireProbeRequest {
    #[prost(bool, tag = "1")]
    pub(crate) wants_read_index: bool,
    /// Set to ask whether the sender is a clone.
    #[prost(message, optional, tag = "2")]
    pub(crate) origin: Option<ProbeOrigin>,
}

/// The process that sends a probe.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ProbeOrigin {
    #[prost(uint64, tag = "1")]
    pub(crate) instance: u64,
    #[prost(string, tag = "2")]
    pub(crate) addr: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WireProbeResponse {
    #[prost(uint64, tag = "1")]
    pub(crate) instance: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    /// Whether the recipient leads, and a majority responds to it.
    #[prost(bool, tag = "3")]
    pub(crate) is_leader: bool,
    #[prost(message, optional, tag = "4")]
    pub(crate) last_log_id: Option<LogIdRecord>,
    #[prost(uint64, optional, tag = "5")]
    pub(crate) read_index: Option<u64>,
    /// If the sender of the probe is a clone, the address of the original.
    #[prost(string, optional, tag = "6")]
    pub(crate) original_addr: Option<String>,
}

/// Log position and membership of a snapshot.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SnapshotHeader {
    #[prost(message, optional, tag = "1")]
    pub(crate) last_log_id: Option<LogIdRecord>,
    #[prost(message, optional, tag = "2")]
    pub(crate) membership_log_id: Option<LogIdRecord>,
    #[prost(message, optional, tag = "3")]
    pub(crate) membership: Option<MembershipRecord>,
    /// Version of the tables.
    #[prost(uint64, tag = "4")]
    pub(crate) version: u64,
    /// See `Cluster.cluster_version`. A reader checks it before it decodes anything else.
    #[prost(string, tag = "5")]
    pub(crate) cluster_version: String,
    #[prost(message, repeated, tag = "6")]
    pub(crate) terms: Vec<Term>,
}

/// Frame of a snapshot stream: one begin frame, followed by data frames and one end frame.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SnapshotFrame {
    #[prost(message, optional, tag = "1")]
    pub(crate) begin: Option<SnapshotBegin>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) data: Vec<u8>,
    #[prost(uint32, tag = "3")]
    pub(crate) checksum: u32,
    #[prost(message, optional, tag = "4")]
    pub(crate) end: Option<SnapshotEnd>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SnapshotBegin {
    #[prost(uint64, tag = "1")]
    pub(crate) target: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) vote: Option<VoteRecord>,
    #[prost(message, optional, tag = "3")]
    pub(crate) header: Option<SnapshotHeader>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct SnapshotEnd {
    #[prost(uint64, tag = "1")]
    pub(crate) item_count: u64,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct WireSnapshotResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) vote: Option<VoteRecord>,
}

/// Snapshot item: an object or an applied request.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SnapshotItem {
    #[prost(message, optional, tag = "1")]
    pub(crate) object: Option<Object>,
    #[prost(message, optional, tag = "2")]
    pub(crate) request: Option<AppliedRequest>,
}

/// ID and version of an applied request.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AppliedRequest {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(uint64, tag = "2")]
    pub(crate) version: u64,
}

/// Identity of the replica that owns a log.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Identity {
    #[prost(uint64, tag = "1")]
    pub(crate) raft_id: u64,
    #[prost(string, tag = "2")]
    pub(crate) node_id: String,
}

impl From<&LogId> for LogIdRecord {
    fn from(id: &LogId) -> Self {
        Self { term: id.leader_id.term, index: id.index }
    }
}

impl From<LogIdRecord> for LogId {
    fn from(position: LogIdRecord) -> Self {
        LogId::new(CommittedLeaderId::new(position.term), position.index)
    }
}

impl From<Progress> for ProgressRecord {
    fn from(progress: Progress) -> Self {
        Self { term: progress.term, last: progress.last.as_ref().map(Into::into) }
    }
}

impl From<ProgressRecord> for Progress {
    fn from(record: ProgressRecord) -> Self {
        Self { term: record.term, last: record.last.map(Into::into) }
    }
}

impl From<&Vote> for VoteRecord {
    fn from(vote: &Vote) -> Self {
        let leader = &vote.leader_id;
        Self { term: leader.term(), raft_id: *leader.node_id(), committed: vote.committed }
    }
}

impl From<VoteRecord> for Vote {
    fn from(record: VoteRecord) -> Self {
        if record.committed {
            Vote::new_committed(record.term, record.raft_id)
        } else {
            Vote::new(record.term, record.raft_id)
        }
    }
}

impl From<&Membership> for MembershipRecord {
    fn from(membership: &Membership) -> Self {
        let configs = membership.get_joint_config().iter();
        let members = membership.nodes().map(|(id, member)| RaftMember {
            raft_id: *id,
            node_id: member.node_id.to_string(),
            addr: member.addr.clone(),
        });
        Self {
            configs: configs.map(|c| VoterSet { ids: c.iter().copied().collect() }).collect(),
            members: members.collect(),
        }
    }
}

impl MembershipRecord {
    fn into_membership(self) -> Result<Membership, WireError> {
        let configs = self.configs.into_iter().map(|c| BTreeSet::from_iter(c.ids)).collect();
        let members = self.members.into_iter();
        let members = members
            .map(|m| (m.raft_id, NodeAddress { node_id: IdBuf::new(m.node_id), addr: m.addr }));
        let members: BTreeMap<u64, NodeAddress> = members.collect();
        Membership::new(configs, members).map_err(|_| WireError("membership"))
    }
}

impl From<&Entry> for EntryRecord {
    fn from(entry: &Entry) -> Self {
        let position = Some(LogIdRecord::from(&entry.log_id));
        match &entry.payload {
            EntryPayload::Blank => Self { position, ..Self::default() },
            EntryPayload::Normal(command) => {
                Self { position, command: Some(command.0.clone()), membership: None }
            }
            EntryPayload::Membership(membership) => {
                Self { position, command: None, membership: Some(membership.into()) }
            }
        }
    }
}

impl EntryRecord {
    pub(crate) fn into_entry(self) -> Result<Entry, WireError> {
        let log_id = self.position.ok_or(WireError("log entry"))?.into();
        let payload = match (self.command, self.membership) {
            (None, None) => EntryPayload::Blank,
            (Some(command), None) => EntryPayload::Normal(Command(command)),
            (None, Some(group)) => EntryPayload::Membership(group.into_membership()?),
            (Some(_), Some(_)) => return Err(WireError("log entry")),
        };
        Ok(Entry { log_id, payload })
    }
}

impl SnapshotHeader {
    pub(crate) fn new(meta: &SnapshotMeta, state: &State) -> Self {
        Self {
            last_log_id: meta.last_log_id.as_ref().map(LogIdRecord::from),
            membership_log_id: meta.last_membership.log_id().as_ref().map(LogIdRecord::from),
            membership: Some(meta.last_membership.membership().into()),
            version: state.version,
            cluster_version: state.recorded_version(),
            terms: state.terms.to_vec(),
        }
    }

    pub(crate) fn into_meta(self) -> Result<SnapshotMeta, WireError> {
        let group = self.membership.ok_or(WireError("snapshot"))?;
        // An empty membership is valid before the store is initialized.
        let membership = if group.configs.is_empty() {
            Membership::default()
        } else {
            group.into_membership()?
        };

        let last_membership =
            StoredMembership::new(self.membership_log_id.map(Into::into), membership);
        Ok(SnapshotMeta { last_log_id: self.last_log_id.map(Into::into), last_membership })
    }
}

/// Decodes a message. `name` identifies it in the error.
pub(crate) fn decode<M: Message + Default>(
    body: &[u8],
    name: &'static str,
) -> Result<M, WireError> {
    M::decode(body).map_err(|_| WireError(name))
}

/// Converts the vote field, which is required in every RPC.
pub(crate) fn required_vote(record: Option<VoteRecord>) -> Result<Vote, WireError> {
    record.map(Vote::from).ok_or(WireError("vote"))
}

impl WireAppendRequest {
    pub(crate) fn new(target: u64, request: &AppendEntriesRequest<Types>) -> Self {
        Self {
            target,
            vote: Some((&request.vote).into()),
            prev_log_id: request.prev_log_id.as_ref().map(Into::into),
            entries: request.entries.iter().map(Into::into).collect(),
            leader_commit: request.leader_commit.as_ref().map(Into::into),
            heartbeat: None,
            prev_checksum: None,
        }
    }

    pub(crate) fn into_request(self) -> Result<AppendEntriesRequest<Types>, WireError> {
        let entries: Result<_, _> = self.entries.into_iter().map(EntryRecord::into_entry).collect();
        Ok(AppendEntriesRequest {
            vote: required_vote(self.vote)?,
            prev_log_id: self.prev_log_id.map(Into::into),
            entries: entries?,
            leader_commit: self.leader_commit.map(Into::into),
        })
    }
}

impl From<AppendResult<Types>> for WireAppendResponse {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            // A follower accepts all entries or none, so the leader knows both log IDs.
            Ok(_) => Self { outcome: append_outcome::SUCCESS, vote: None },
            Err(AppendError::Conflict { log_id: _, hint: _ }) => {
                Self { outcome: append_outcome::CONFLICT, vote: None }
            }
            Err(AppendError::HigherVote(vote)) => {
                Self { outcome: append_outcome::HIGHER_VOTE, vote: Some((&vote).into()) }
            }
        }
    }
}

impl WireAppendResponse {
    /// The follower has other entries with the same IDs from this leader's term.
    pub(crate) const FORKED: Self = Self { outcome: append_outcome::FORKED, vote: None };

    /// Returns the outcome of `request`, which this message answers.
    pub(crate) fn into_result(
        self,
        request: &AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, WireError> {
        let last_entry = request.entries.last().map(|entry| entry.log_id);
        match (self.outcome, request.prev_log_id) {
            (append_outcome::SUCCESS, previous) => Ok(Ok(last_entry.or(previous))),
            (append_outcome::CONFLICT, Some(log_id)) => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            (append_outcome::HIGHER_VOTE, _) => {
                Ok(Err(AppendError::HigherVote(required_vote(self.vote)?)))
            }
            _ => Err(WireError("append response")),
        }
    }
}

impl WireVoteRequest {
    pub(crate) fn new(target: u64, request: &VoteRequest<Types>) -> Self {
        Self {
            target,
            vote: Some((&request.vote).into()),
            last_log_id: request.last_log_id.as_ref().map(Into::into),
            leadership_transfer: request.leadership_transfer_from.is_some(),
            pre_vote: false,
        }
    }

    pub(crate) fn pre_vote(target: u64, request: &VoteRequest<Types>) -> Self {
        Self { pre_vote: true, ..Self::new(target, request) }
    }

    /// Returns the request for a recipient whose current vote is `own_vote`.
    pub(crate) fn into_request(self, own_vote: Vote) -> Result<VoteRequest<Types>, WireError> {
        let vote = required_vote(self.vote)?;
        let mut request = VoteRequest::new(vote, self.last_log_id.map(Into::into));

        // A successor campaigns in the term after that of the leader that has chosen it, and a term
        // has one leader. A delayed transfer thus cannot end the lease of a later leader.
        let follows_own_term = own_vote.leader_id.term.checked_add(1) == Some(vote.leader_id.term);
        if self.leadership_transfer && follows_own_term {
            request.leadership_transfer_from = Some(own_vote);
        }
        Ok(request)
    }
}

impl From<VoteResponse<Types>> for WireVoteResponse {
    fn from(response: VoteResponse<Types>) -> Self {
        Self {
            vote: Some((&response.vote).into()),
            granted: response.vote_granted,
            last_log_id: response.last_log_id.as_ref().map(Into::into),
        }
    }
}

impl WireVoteResponse {
    pub(crate) fn into_response(self) -> Result<VoteResponse<Types>, WireError> {
        Ok(VoteResponse::new(
            required_vote(self.vote)?,
            self.last_log_id.map(Into::into),
            self.granted,
        ))
    }
}

impl WireTransferRequest {
    pub(crate) fn new(target: u64, request: &TransferLeaderRequest<Types>) -> Self {
        Self {
            target,
            from_leader: Some(request.from_leader().into()),
            to_raft_id: *request.to_node_id(),
            last_log_id: request.last_log_id().map(Into::into),
        }
    }

    pub(crate) fn into_request(self) -> Result<TransferLeaderRequest<Types>, WireError> {
        Ok(TransferLeaderRequest::new(
            required_vote(self.from_leader)?,
            self.to_raft_id,
            self.last_log_id.map(Into::into),
        ))
    }
}

impl From<TransferLeaderResponse<Types>> for WireTransferResponse {
    fn from(response: TransferLeaderResponse<Types>) -> Self {
        match response {
            Ok(()) => Self { outcome: transfer_outcome::ACCEPTED, ..Self::default() },
            Err(TransferLeaderError::VoteChanged { expected, actual }) => Self {
                outcome: transfer_outcome::VOTE_CHANGED,
                expected_vote: Some((&expected).into()),
                actual_vote: Some((&actual).into()),
                ..Self::default()
            },
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => Self {
                outcome: transfer_outcome::LOG_NOT_FLUSHED,
                expected_last: expected.as_ref().map(Into::into),
                actual_last: actual.as_ref().map(Into::into),
                ..Self::default()
            },
        }
    }
}

impl WireTransferResponse {
    pub(crate) fn into_response(self) -> Result<TransferLeaderResponse<Types>, WireError> {
        Ok(match self.outcome {
            transfer_outcome::ACCEPTED => Ok(()),
            transfer_outcome::VOTE_CHANGED => Err(TransferLeaderError::VoteChanged {
                expected: required_vote(self.expected_vote)?,
                actual: required_vote(self.actual_vote)?,
            }),
            transfer_outcome::LOG_NOT_FLUSHED => Err(TransferLeaderError::LogNotFlushed {
                expected: self.expected_last.map(Into::into),
                actual: self.actual_last.map(Into::into),
            }),
            _ => return Err(WireError("transfer response")),
        })
    }
}
