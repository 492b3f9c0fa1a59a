//! Raft group members and their status.

use swarm_api::Node;
use swarm_api::id::IdBuf;

/// Member of the Raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Random nonzero ID that is never reused for another log.
    pub raft_id: u64,
    /// ID of the node that runs the member.
    pub node_id: IdBuf<Node>,
    /// Listener address as `host:port`.
    pub addr: String,
}

/// Status of a member as observed by this replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberState {
    /// Member identity and address.
    pub member: Member,
    /// Whether the member is a voter rather than a learner.
    pub is_voter: bool,
    /// Whether the member recently responded to the leader, and its log is complete or advances.
    /// Only accurate on the leader; a follower reports `true` for the leader and itself.
    pub reachable: bool,
    /// Whether the member is the leader.
    pub is_leader: bool,
}

/// Why a voter is not healthy, as observed by the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberFault {
    /// The voter neither responds to the leader nor calls it.
    Unreachable,
    /// The voter calls other members, but they cannot call it.
    RejectsConnections,
    /// The voter receives the log, but cannot call the leader.
    CannotReachLeader {
        /// The leader, whose firewall can be the cause if no other voter has tried yet.
        leader: Member,
    },
    /// The voter cannot open a new connection to another one that is running.
    CannotReachPeer {
        /// The other voter.
        peer: Member,
    },
    /// A write to its log has been in progress for seconds.
    DiskStalled,
    /// The voter responds to heartbeats, but its log does not advance.
    NotReplicating,
    /// A second process claims its Raft ID.
    Cloned {
        /// Address of the clone as `host:port`.
        addr: String,
    },
    /// The voter recently started from an earlier image of its disk, and is replicating again.
    Reverted,
}

/// Progress and disk usage of a replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaMetrics {
    /// Current Raft term.
    pub term: u64,
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// Total size of the log entries in bytes.
    pub log_bytes: u64,
    /// Snapshot size in bytes.
    pub snapshot_bytes: u64,
}

/// Leadership status as observed by this replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leadership {
    /// Current Raft term.
    pub term: u64,
    /// Leader of the term, if known.
    pub leader: Option<Member>,
    /// Whether this replica is the leader and has applied all entries committed in previous terms.
    pub is_leader: bool,
}
