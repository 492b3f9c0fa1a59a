//! Type configuration for openraft and implementations of its storage and network traits.
//!
//! All data sent over the network or written to disk is encoded by `wire`.

use std::fmt;

use prost::bytes::Bytes;
use swarm_api::Node;
use swarm_api::id::IdBuf;

use crate::error::StoreError;
use crate::member::Member;

pub(crate) mod admission;
pub(crate) mod connections;
pub(crate) mod consensus;
pub(crate) mod election_timer;
pub(crate) mod failover;
pub(crate) mod follower;
pub(crate) mod fork;
pub(crate) mod health;
pub(crate) mod log;
pub(crate) mod membership;
pub(crate) mod network;
pub(crate) mod peers;
pub(crate) mod probe;
pub(crate) mod read_index;
pub(crate) mod reversion;
pub(crate) mod runtime;
pub(crate) mod snapshot;
pub(crate) mod state_machine;
pub(crate) mod wire;

openraft::declare_raft_types!(
    /// Type configuration: standard Raft with one leader per term, and members with node IDs and
    /// addresses.
    pub(crate) Types:
        D = Command,
        R = Reply,
        NodeId = u64,
        Node = NodeAddress,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

pub(crate) type Raft = openraft::Raft<Types, state_machine::StateMachine>;
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type Membership = openraft::Membership<u64, NodeAddress>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
pub(crate) type Snapshot = openraft::alias::SnapshotOf<Types, state_machine::StateSnapshot>;

/// Arguments of openraft's `elect`. A pre-vote asks the other members whether they would vote,
/// without starting a new term, so that a member that cannot win does not disrupt the leader.
pub(crate) const WITH_PRE_VOTE: bool = true;
pub(crate) const WITHOUT_PRE_VOTE: bool = false;

/// Node ID and address of a group member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeAddress {
    pub(crate) node_id: IdBuf<Node>,
    pub(crate) addr: String,
}

/// The storage test suite of openraft creates its members with this.
#[cfg(test)]
impl Default for NodeAddress {
    fn default() -> Self {
        Self { node_id: IdBuf::new(""), addr: String::new() }
    }
}

impl NodeAddress {
    pub(crate) fn member(&self, raft_id: u64) -> Member {
        Member { raft_id, node_id: self.node_id.clone(), addr: self.addr.clone() }
    }
}

impl From<&Member> for NodeAddress {
    fn from(member: &Member) -> Self {
        Self { node_id: member.node_id.clone(), addr: member.addr.clone() }
    }
}

/// Encoded [`swarm_api::RaftCommand`]. The proposer encodes it once.
#[derive(Clone, PartialEq)]
pub(crate) struct Command(pub(crate) Bytes);

impl fmt::Debug for Command {
    // Omit the content, which may contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.0.len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Result of applying a command, returned to the proposer.
#[derive(Debug, Clone)]
pub(crate) struct Reply(pub(crate) Result<(), StoreError>);
