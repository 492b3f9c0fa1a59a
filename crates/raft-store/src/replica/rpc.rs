//! Raft RPC handlers. The transport authenticates the sender, and this module verifies that each
//! RPC targets this replica.

use std::time::Duration;

use futures::FutureExt;
use openraft::raft::AppendError;
use prost::Message;
use swarm_api::Node;
use swarm_api::id::Id;
use tokio_stream::StreamExt;

use super::{Replica, fatal_error};
use crate::error::{StoreError, report_fatal};
use crate::raft::consensus::{Consensus, STOPPED_MESSAGE};
use crate::raft::fork::Forked;
use crate::raft::log::divergence::Divergence;
use crate::raft::snapshot::SnapshotDecoder;
use crate::raft::state_machine::StateSnapshot;
use crate::raft::wire;
use crate::raft::wire::{
    Envelope, SnapshotFrame, VoteRecord, WireAppendRequest, WireAppendResponse, WireError,
    WireSnapshotResponse, WireTransferRequest, WireTransferResponse, WireVoteRequest,
    WireVoteResponse,
};
use crate::raft::{Snapshot, Types, Vote};
use crate::tables::version::check_readable;
use crate::tables::view::View;
use crate::transport::{ChunkStream, RaftRpc};

/// Lower bound in bytes for the estimated size of an incoming snapshot.
const MIN_SNAPSHOT_SIZE: u64 = 64 << 10;

impl From<WireError> for StoreError {
    fn from(error: WireError) -> Self {
        StoreError::Rejected(format!(
            "{error} from another manager: it may be running an incompatible version"
        ))
    }
}

impl Replica {
    /// Handles an RPC without verifying the sender. Intended for transports that do not identify
    /// peers.
    pub async fn handle_rpc(&self, rpc: RaftRpc, body: &[u8]) -> Result<Vec<u8>, StoreError> {
        self.dispatch(None, rpc, body).boxed().await
    }

    /// Handles an RPC from the authenticated node `from`. The node may only send RPCs for its own
    /// replica, and is rejected after that replica is removed from the group.
    pub async fn handle_rpc_from(
        &self,
        from: &Id<Node>,
        rpc: RaftRpc,
        body: &[u8],
    ) -> Result<Vec<u8>, StoreError> {
        self.dispatch(Some(from), rpc, body).boxed().await
    }

    async fn dispatch(
        &self,
        from: Option<&Id<Node>>,
        rpc: RaftRpc,
        body: &[u8],
    ) -> Result<Vec<u8>, StoreError> {
        // Probes do not involve the core, so a stopped replica would still respond to them.
        if self.0.cancel.is_cancelled() || self.0.log.is_abandoned() {
            return Err(StoreError::Fatal(STOPPED_MESSAGE.to_owned()));
        }

        let Envelope { status } = wire::decode(body, "status")?;
        if let Some(status) = &status {
            let consensus = self.check_target(status.target)?;
            self.check_member(from, status.raft_id)?;
            if let Err(Forked) = consensus.peers.record_request(status) {
                return Ok(consensus.peers.reject_history(status.raft_id));
            }
        }

        let mut response = match rpc {
            RaftRpc::Append => self.handle_append(from, body).await?,
            RaftRpc::Vote => self.handle_vote(from, body).await?,
            RaftRpc::TransferLeader => self.handle_transfer(from, body).await?,
            RaftRpc::Probe => {
                let sender = status.as_ref().ok_or(WireError("probe"))?.raft_id;
                let request = wire::decode(body, "probe")?;
                self.consensus()?.handle_probe(sender, request).await?.encode_to_vec()
            }
        };

        if let Some(status) = status {
            self.consensus()?.peers.attach_status(status.raft_id, &mut response);
        }
        Ok(response)
    }

    async fn handle_append(
        &self,
        from: Option<&Id<Node>>,
        body: &[u8],
    ) -> Result<Vec<u8>, StoreError> {
        let call: WireAppendRequest = wire::decode(body, "append")?;
        let consensus = self.check_target(call.target)?;
        self.check_sender(from, call.vote)?;

        let heartbeat = call.heartbeat;
        let prev_checksum = call.prev_checksum;
        let request = call.into_request()?;
        if let Some(vote) = forgotten_vote(consensus, &request.vote).await {
            let response = Err(AppendError::<Types>::HigherVote(vote));
            return Ok(WireAppendResponse::from(response).encode_to_vec());
        }

        match self.0.log.find_divergence(&request, prev_checksum) {
            None => {}
            Some(Divergence::Leader) => return Ok(WireAppendResponse::FORKED.encode_to_vec()),
            Some(divergence) => {
                self.0.log.abandon(divergence);
                return Err(StoreError::Fatal(divergence.reason().to_owned()));
            }
        }

        let timeout = heartbeat.map(|h| Duration::from_millis(h.election_timeout_ms.into()));
        consensus.record_contact(&request.vote, timeout);

        // On a full disk, entries are rejected, and the leader resends them later. Heartbeats are
        // still handled.
        if !request.entries.is_empty() {
            consensus.admission.check_space_for_entries()?;
        }

        let response = match heartbeat {
            Some(_) => consensus.handle_heartbeat(request).await?,
            None => consensus.raft.append_entries(request).await.map_err(fatal_error)?,
        };
        Ok(WireAppendResponse::from(response).encode_to_vec())
    }

    async fn handle_vote(
        &self,
        from: Option<&Id<Node>>,
        body: &[u8],
    ) -> Result<Vec<u8>, StoreError> {
        let call: WireVoteRequest = wire::decode(body, "vote")?;
        let consensus = self.check_target(call.target)?;
        self.check_sender(from, call.vote)?;

        let own_vote = consensus.raft.with_raft_state(|state| *state.vote_ref()).await;
        let request = call.into_request(own_vote.map_err(fatal_error)?)?;

        let term = request.vote.leader_id.term;
        if !consensus.peers.allows_vote(term, request.last_log_id, call.pre_vote).await {
            return Err(StoreError::Rejected(format!(
                "manager {} abstains until it has restored the state that its disk has lost",
                self.0.config.node_id
            )));
        }

        if call.pre_vote {
            let response = consensus.raft.pre_vote(request).await.map_err(fatal_error)?;
            let mut reply = WireVoteResponse::from(response);

            // openraft stops rejecting candidates after a fixed time without a heartbeat. The timer
            // may still consider the leader alive, because it allows for a longer timeout that the
            // leader requested, and for time during which this member was not running.
            if consensus.timer.has_live_leader() {
                reply.granted = false;
            }
            if reply.granted {
                consensus.timer.record_pre_vote();
            }
            return Ok(reply.encode_to_vec());
        }

        let response = consensus.raft.vote(request).await.map_err(fatal_error)?;
        let reply = WireVoteResponse::from(response);
        if reply.granted {
            consensus.timer.clear_leader();
        }
        Ok(reply.encode_to_vec())
    }

    async fn handle_transfer(
        &self,
        from: Option<&Id<Node>>,
        body: &[u8],
    ) -> Result<Vec<u8>, StoreError> {
        let call: WireTransferRequest = wire::decode(body, "transfer")?;
        let consensus = self.check_target(call.target)?;
        self.check_sender(from, call.from_leader)?;

        let response = consensus.raft.handle_transfer_leader(call.into_request()?).await;
        Ok(WireTransferResponse::from(response.map_err(fatal_error)?).encode_to_vec())
    }

    /// Receives a snapshot from the leader and installs it if it is complete and valid.
    pub async fn handle_snapshot(&self, chunks: ChunkStream) -> Result<Vec<u8>, StoreError> {
        self.receive_snapshot(None, chunks).boxed().await
    }

    /// Like [`Self::handle_snapshot`], but verifies the sender as in [`Self::handle_rpc_from`].
    pub async fn handle_snapshot_from(
        &self,
        from: &Id<Node>,
        chunks: ChunkStream,
    ) -> Result<Vec<u8>, StoreError> {
        self.receive_snapshot(Some(from), chunks).boxed().await
    }

    async fn receive_snapshot(
        &self,
        from: Option<&Id<Node>>,
        mut chunks: ChunkStream,
    ) -> Result<Vec<u8>, StoreError> {
        let first = next_frame(&mut chunks).await?;
        let begin = first.and_then(|frame| frame.begin).ok_or_else(truncated_error)?;
        let consensus = self.check_target(begin.target)?;
        self.check_sender(from, begin.vote)?;

        let vote = wire::required_vote(begin.vote)?;
        if let Some(vote) = forgotten_vote(consensus, &vote).await {
            return Ok(WireSnapshotResponse { vote: Some((&vote).into()) }.encode_to_vec());
        }

        let header = begin.header.ok_or(WireError("snapshot"))?;
        if let Err(error) = check_readable(&header.cluster_version) {
            // This replica can never catch up, so the daemon must stop and name the version.
            report_fatal(&self.0.fatal_error, &error);
            return Err(fatal_error(error));
        }
        let version = header.version;
        let mut decoder = SnapshotDecoder::new(&header);
        let meta = header.into_meta()?;

        // Reject early, using the size of the previous snapshot as an estimate.
        let estimate = self.0.snapshot_file.size_bytes().max(MIN_SNAPSHOT_SIZE);
        consensus.admission.check_space_for_snapshot(estimate)?;

        let mut bytes = 0;
        let end = loop {
            let frame = next_frame(&mut chunks).await?.ok_or_else(truncated_error)?;

            // A transfer can outlast the election timeout, so each frame counts as contact.
            let requested_timeout = None;
            consensus.record_contact(&vote, requested_timeout);
            if let Some(end) = frame.end {
                break end;
            }

            if crc32fast::hash(&frame.data) != frame.checksum {
                return Err(StoreError::Rejected("snapshot chunk checksum mismatch".to_owned()));
            }
            bytes += frame.data.len() as u64;
            decoder.add_chunk(&frame.data)?;
        };

        consensus.admission.check_space_for_snapshot(bytes)?;
        let received = View(decoder.finish(version, end)?.into());

        // The snapshot would replace the only copy of the writes that the others have lost.
        let own = self.store().view();
        let is_forked =
            received.contradicts(own.position()) || own.contradicts(received.position());
        if is_forked || self.0.log.is_abandoned() {
            return Err(StoreError::Rejected(Forked.to_string()));
        }

        let snapshot = StateSnapshot(received.0);
        let installed = consensus.raft.install_full_snapshot(vote, Snapshot { meta, snapshot });
        let vote = Some(VoteRecord::from(&installed.await.map_err(fatal_error)?.vote));
        Ok(WireSnapshotResponse { vote }.encode_to_vec())
    }

    /// Verifies that the Raft ID in `vote` belongs to the authenticated node `from`, and rejects
    /// recently removed members. An unknown Raft ID is allowed, because the local membership may be
    /// stale.
    fn check_sender(
        &self,
        from: Option<&Id<Node>>,
        vote: Option<VoteRecord>,
    ) -> Result<(), StoreError> {
        vote.map_or(Ok(()), |vote| self.check_member(from, vote.raft_id))
    }

    fn check_member(&self, from: Option<&Id<Node>>, raft_id: u64) -> Result<(), StoreError> {
        let Some(from) = from else { return Ok(()) };
        let group = self.0.group_members.borrow();
        match group.iter().find(|m| m.raft_id == raft_id) {
            Some(member) if member.node_id == from => Ok(()),
            Some(member) => Err(StoreError::Rejected(format!(
                "node {from} attempted to impersonate manager {}",
                member.node_id
            ))),
            None if self.0.removed_members.contains(raft_id) => {
                Err(StoreError::Rejected(format!("node {from} was removed from the raft group")))
            }
            None => Ok(()),
        }
    }

    /// Returns the Raft core if `target` is this replica's Raft ID, and rejects the RPC otherwise.
    fn check_target(&self, target: u64) -> Result<&Consensus, StoreError> {
        match self.0.consensus.get() {
            Some(consensus) if consensus.raft_id == target => Ok(consensus),
            // A manager that lost its log has a new ID and must not respond under the old one,
            // because its earlier votes and acknowledgments are lost.
            Some(consensus) => Err(StoreError::Rejected(format!(
                "request for raft ID {target:016x} was sent to manager {} with raft ID {:016x}",
                self.0.config.node_id, consensus.raft_id
            ))),
            None => Err(StoreError::Rejected(format!(
                "manager {} has not joined a cluster yet",
                self.0.config.node_id
            ))),
        }
    }
}

/// Returns a vote that supersedes the `leader` if this member was in a later term before its disk
/// was reverted. The core has forgotten that term, and would follow the deposed leader.
async fn forgotten_vote(consensus: &Consensus, leader: &Vote) -> Option<Vote> {
    consensus.peers.wait_until_admitted().await;
    let term = consensus.peers.state().promises.forgotten_term()?;
    (leader.leader_id.term < term).then(|| Vote::new(term, consensus.raft_id))
}

fn truncated_error() -> StoreError {
    StoreError::Rejected("snapshot stream is truncated".to_owned())
}

async fn next_frame(chunks: &mut ChunkStream) -> Result<Option<SnapshotFrame>, StoreError> {
    let Some(chunk) = chunks.next().await else { return Ok(None) };
    let chunk =
        chunk.map_err(|e| StoreError::Rejected(format!("failed to receive snapshot: {e}")))?;
    Ok(Some(wire::decode(&chunk, "snapshot")?))
}
