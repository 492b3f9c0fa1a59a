//! What simulated groups are made of, for tests that run whole groups by seed: a disk whose power
//! fails, a processor that is busy, and looks into a replica that production has no use for.
//!
//! Everything here runs on the thread that awaits it and takes only tokio's time, so that a run
//! can be repeated exactly. Compiled only with the feature of this name.

use std::hash::{DefaultHasher, Hash, Hasher};

use prost::Message;

use crate::disk::platform::Platform;
use crate::raft::snapshot::chunks;
use crate::raft::wire::{AppendCall, TransferCall, VoteCall};
use crate::replica::ReplicaConfig;
use crate::tables::view::View;
use crate::transport::RaftRpc;

pub use crate::disk::processor::Processor;
pub use crate::disk::simulated::Disk;
pub use crate::replica::{Entry, ReplicaStatus};

impl ReplicaConfig {
    /// Puts the replica on a simulated disk and processor, in place of `dir` and the host's threads.
    pub fn with_simulation(mut self, disk: Disk, processor: Processor) -> Self {
        self.platform = Platform::Simulated(disk, processor);
        self
    }
}

/// A number that differs when anything that is replicated does.
pub fn digest(view: &View) -> u64 {
    let mut hasher = DefaultHasher::new();
    view.version().hash(&mut hasher);
    // Written without a copy of each object: runs of large clusters spend much of their time here.
    for chunk in chunks(&view.0) {
        hasher.write(&chunk);
    }
    hasher.finish()
}

/// The contents of a call between replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RpcSummary {
    /// Raft id of the member that it is meant for.
    pub target: u64,
    /// Term that it was sent in.
    pub term: u64,
    /// Raft id of the member that claims to lead that term; `None` for anything but entries and
    /// heartbeats.
    pub leader: Option<u64>,
    /// The call in words.
    pub description: String,
}

/// Reads a call's body; `None` if it does not decode.
pub fn summarize_rpc(rpc: RaftRpc, body: &[u8]) -> Option<RpcSummary> {
    match rpc {
        RaftRpc::Append => {
            let call = AppendCall::decode(body).ok()?;
            let target = call.target;
            let request = call.request().ok()?;
            let (term, leader) = (request.vote.leader_id.term, request.vote.leader_id.voted_for);
            let description = format!(
                "append by {leader} of term {term}: {} after {:?}, committed {:?}",
                request.entries.len(),
                request.prev_log_id.map(|log_id| (log_id.leader_id.term, log_id.index)),
                request.leader_commit.map(|log_id| log_id.index),
            );
            Some(RpcSummary { target, term, leader: Some(leader), description })
        }
        RaftRpc::Vote => {
            let call = VoteCall::decode(body).ok()?;
            let (target, pre) = (call.target, call.pre);
            let request = call.request().ok()?;
            let (term, candidate) = (request.vote.leader_id.term, request.vote.leader_id.voted_for);
            let kind = if pre { "a pre-vote" } else { "a vote" };
            let last = request.last_log_id.map(|log_id| (log_id.leader_id.term, log_id.index));
            let description =
                format!("{candidate} asks for {kind} in term {term}, log to {last:?}");
            Some(RpcSummary { target, term, leader: None, description })
        }
        RaftRpc::TransferLeader => {
            let call = TransferCall::decode(body).ok()?;
            let target = call.target;
            let description = "asked to take over".to_owned();
            Some(RpcSummary { target, term: 0, leader: None, description })
        }
    }
}
