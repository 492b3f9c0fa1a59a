//! Raft RPC client on top of the transport that the manager provides.

use std::sync::Arc;
use std::time::Duration;

use openraft::RaftNetworkFactory;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use prost::Message;

use super::election_timer::ElectionTimer;
use super::log::divergence::Divergence;
use super::peers::Peers;
use super::snapshot::{encode_chunks, item_count};
use super::state_machine::StateSnapshot;
use super::wire;
use super::wire::{
    Heartbeat, SnapshotBegin, SnapshotEnd, SnapshotFrame, SnapshotHeader, WireAppendRequest,
    WireAppendResponse, WireError, WireSnapshotResponse, WireTransferRequest, WireTransferResponse,
    WireVoteRequest, WireVoteResponse,
};
use super::{NodeAddress, Snapshot, SnapshotMeta, Types, Vote};
use crate::disk::platform::{ChunkSink, Platform};
use crate::member::Member;
use crate::transport::{RaftRpc, TransportError};

/// Minimum timeout for RPCs with entries, which wait for the target's disk and take longer than
/// heartbeats.
const ENTRIES_TIMEOUT: Duration = Duration::from_secs(5);

/// Factory for [`Peer`] clients.
pub(crate) struct PeerFactory {
    pub(crate) peers: Arc<Peers>,
    pub(crate) platform: Platform,
    pub(crate) timer: ElectionTimer,
}

impl RaftNetworkFactory<Types> for PeerFactory {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, address: &NodeAddress) -> Peer {
        Peer {
            peers: Arc::clone(&self.peers),
            platform: self.platform.clone(),
            target: address.member(target),
            timer: None,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, address: &NodeAddress) -> Peer {
        let timer = Some(self.timer.clone());
        Peer { timer, ..self.new_client(target, address).await }
    }
}

/// RPC client for one remote replica.
pub(crate) struct Peer {
    peers: Arc<Peers>,
    platform: Platform,
    target: Member,
    /// Only set for the heartbeat client, whose requests carry the election timeout.
    timer: Option<ElectionTimer>,
}

type RpcResult<T> = Result<T, RPCError<Types>>;

impl Peer {
    async fn call<M: Message + Default>(
        &self,
        rpc: RaftRpc,
        body: Vec<u8>,
        timeout: Duration,
    ) -> RpcResult<M> {
        let call = self.peers.call(&self.target, rpc, body);
        let response = tokio::time::timeout(timeout, call).await;
        let response =
            response.map_err(|_| self.timeout_error(timeout))?.map_err(transport_error)?;
        wire::decode(&response, "response").map_err(decode_error)
    }

    /// Asks for a vote, unless this member may not vote for itself.
    async fn request_vote(
        &self,
        request: &VoteRequest<Types>,
        call: WireVoteRequest,
        timeout: Duration,
    ) -> RpcResult<VoteResponse<Types>> {
        let term = request.vote.leader_id.term;
        if !self.peers.allows_vote(term, request.last_log_id, call.pre_vote).await {
            let text = "this manager cannot be a candidate, because it is reverted or a clone";
            return Err(RPCError::Network(NetworkError::from_string(text)));
        }

        let response: WireVoteResponse =
            self.call(RaftRpc::Vote, call.encode_to_vec(), timeout).await?;
        response.into_response().map_err(decode_error)
    }

    fn check_log_in_use(&self) -> RpcResult<()> {
        if self.peers.log.is_abandoned() {
            let text = "the log of this manager contradicts that of the others";
            return Err(RPCError::Unreachable(Unreachable::from_string(text)));
        }
        Ok(())
    }

    fn timeout_error(&self, timeout: Duration) -> RPCError<Types> {
        let text = format!("manager {} did not respond within {timeout:?}", self.target.addr);
        RPCError::Network(NetworkError::from_string(text))
    }
}

fn transport_error(error: TransportError) -> RPCError<Types> {
    match error {
        TransportError::Unreachable { .. } => {
            RPCError::Unreachable(Unreachable::from_string(error))
        }
        TransportError::Failed { .. } => RPCError::Network(NetworkError::from_string(error)),
    }
}

fn paused_error() -> RPCError<Types> {
    let text = "heartbeats are paused because the leader has lost quorum";
    RPCError::Network(NetworkError::from_string(text))
}

fn decode_error(error: WireError) -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string(error))
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = StateSnapshot;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<Types>> {
        let rpc_timeout = if request.entries.is_empty() {
            option.hard_ttl()
        } else {
            option.hard_ttl().max(ENTRIES_TIMEOUT)
        };

        let mut call = WireAppendRequest::new(self.target.raft_id, &request);
        if let Some(timer) = &self.timer {
            let timeout = timer.timeout_to_request().ok_or_else(paused_error)?;
            let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
            call.heartbeat = Some(Heartbeat { election_timeout_ms: timeout_ms });
        } else {
            call.prev_checksum = request.prev_log_id.and_then(|id| self.peers.log.checksum(id));
        }

        self.check_log_in_use()?;
        let response: WireAppendResponse =
            self.call(RaftRpc::Append, call.encode_to_vec(), rpc_timeout).await?;

        // A process never leads in a term that it has forgotten, unless its memory was reverted.
        // The response must not count towards a commit or a read then.
        let forgotten_term = self.peers.state().promises.forgotten_term();
        if response == WireAppendResponse::FORKED
            || forgotten_term >= Some(request.vote.leader_id.term)
        {
            self.peers.log.abandon(Divergence::Leader);
        }
        self.check_log_in_use()?;
        response.into_result(&request).map_err(decode_error)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        let call = WireVoteRequest::new(self.target.raft_id, &request);
        self.request_vote(&request, call, option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        let call = WireVoteRequest::pre_vote(self.target.raft_id, &request);
        self.request_vote(&request, call, option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let target = self.target.raft_id;
        let _transfer = self.peers.begin_snapshot(target);
        let Snapshot { meta, snapshot } = snapshot;
        let stream = self.platform.stream_chunks(move |sink: ChunkSink<'_>| {
            send_frames(sink, target, &vote, &meta, &snapshot)
        });

        let rpc_timeout = option.hard_ttl();
        let response = tokio::select! {
            closed = cancel => return Err(closed.into()),
            response = tokio::time::timeout(
                rpc_timeout,
                self.peers.transport.install_snapshot(&self.target, stream),
            ) => response.map_err(|_| self.timeout_error(rpc_timeout))?.map_err(transport_error)?,
        };

        let response: WireSnapshotResponse =
            wire::decode(&response, "response").map_err(decode_error)?;
        Ok(SnapshotResponse::new(wire::required_vote(response.vote).map_err(decode_error)?))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<Types>> {
        let body = WireTransferRequest::new(self.target.raft_id, &request).encode_to_vec();
        let response: WireTransferResponse =
            self.call(RaftRpc::TransferLeader, body, option.hard_ttl()).await?;
        response.into_response().map_err(decode_error)
    }
}

/// Encodes a snapshot and sends its frames until the receiver closes. Blocking, because encoding a
/// large store is slow.
fn send_frames(
    sink: ChunkSink<'_>,
    target: u64,
    vote: &Vote,
    meta: &SnapshotMeta,
    snapshot: &StateSnapshot,
) {
    let header = Some(SnapshotHeader::new(meta, &snapshot.0));
    let begin = Some(SnapshotBegin { target, vote: Some(vote.into()), header });
    let first = SnapshotFrame { begin, ..SnapshotFrame::default() };
    let end = Some(SnapshotEnd { item_count: item_count(&snapshot.0) });
    let last = SnapshotFrame { end, ..SnapshotFrame::default() };
    let data = encode_chunks(&snapshot.0).map(|data| {
        let checksum = crc32fast::hash(&data);
        SnapshotFrame { data, checksum, ..SnapshotFrame::default() }
    });

    for frame in std::iter::once(first).chain(data).chain(std::iter::once(last)) {
        if !sink(frame.encode_to_vec()) {
            return;
        }
    }
}
