//! Support for deterministic simulation tests: a disk with power loss, a contended CPU, and replica
//! inspection.
//!
//! All work runs on the awaiting thread and uses only tokio's clock, so runs are exactly
//! reproducible from a seed. Requires the `simulation` feature.

use std::hash::{DefaultHasher, Hash, Hasher};

use prost::Message;

use crate::disk::platform::Platform;
use crate::raft::snapshot::encode_chunks;
use crate::raft::wire::{
    Envelope, VoteRecord, WireAppendRequest, WireTransferRequest, WireVoteRequest,
};
use crate::replica::ReplicaConfig;
use crate::tables::view::View;
use crate::transport::RaftRpc;

pub use crate::disk::processor::SimulatedCpu;
pub use crate::disk::simulated::SimulatedDisk;
pub use crate::replica::{EntrySummary, ReplicaStatus};

impl ReplicaConfig {
    /// Runs the replica on a simulated disk and CPU instead of `dir` and host threads.
    pub fn with_simulation(mut self, disk: SimulatedDisk, processor: SimulatedCpu) -> Self {
        self.platform = Platform::Simulated(disk, processor);
        self
    }
}

/// Returns a hash of all replicated state.
pub fn state_digest(view: &View) -> u64 {
    let mut hasher = DefaultHasher::new();
    view.version().hash(&mut hasher);
    // Hash the encoded chunks to avoid cloning objects. This is a hot path in large simulations.
    for chunk in encode_chunks(&view.0) {
        hasher.write(&chunk);
    }
    hasher.finish()
}

/// Summary of a Raft RPC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RpcSummary {
    /// Raft ID of the recipient.
    pub target: u64,
    /// Term of the sender.
    pub term: u64,
    /// Raft ID of the member that claims leadership of the term. Only set for appends and
    /// heartbeats.
    pub leader: Option<u64>,
    /// Human-readable description.
    pub description: String,
}

/// Summarizes an RPC body, or returns `None` if it cannot be decoded.
pub fn summarize_rpc(rpc: RaftRpc, body: &[u8]) -> Option<RpcSummary> {
    match rpc {
        RaftRpc::Append => {
            let call = WireAppendRequest::decode(body).ok()?;
            let target = call.target;
            let request = call.into_request().ok()?;

            let term = request.vote.leader_id.term;
            let leader = request.vote.leader_id.voted_for;
            let description = format!(
                "append from {leader} in term {term}: {} entries after {:?}, committed {:?}",
                request.entries.len(),
                request.prev_log_id.map(|log_id| (log_id.leader_id.term, log_id.index)),
                request.leader_commit.map(|log_id| log_id.index),
            );
            Some(RpcSummary { target, term, leader: Some(leader), description })
        }
        RaftRpc::Vote => {
            let call = WireVoteRequest::decode(body).ok()?;
            let VoteRecord { term, raft_id: candidate, .. } = call.vote?;

            let kind = if call.pre_vote { "a pre-vote" } else { "a vote" };
            let last = call.last_log_id.map(|log_id| (log_id.term, log_id.index));
            let description =
                format!("{candidate} requests {kind} in term {term}, last log {last:?}");
            Some(RpcSummary { target: call.target, term, leader: None, description })
        }
        RaftRpc::TransferLeader => {
            let call = WireTransferRequest::decode(body).ok()?;
            let target = call.target;
            let description = "leadership transfer request".to_owned();
            Some(RpcSummary { target, term: 0, leader: None, description })
        }
        RaftRpc::Probe => {
            let target = Envelope::decode(body).ok()?.status?.target;
            Some(RpcSummary { target, term: 0, leader: None, description: "probe".to_owned() })
        }
    }
}
