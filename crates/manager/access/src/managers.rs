//! Facade over the Raft group: membership, read barriers and leadership transfer.
//!
//! The standalone variant has no peers, so that services can be tested without Raft.

pub mod address_book;
mod peer_exit;
pub mod peers;
pub mod quorum;
pub mod reachability;
pub mod replica_read;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{ManagerStatus, Node, NodeRole, Reachability};
use swarm_disk::InsufficientSpace;
use swarm_raft_store::{Member, MemberState, Replica, StoreError};
use swarm_rpc::ListNodesRequest;
use swarm_rpc::control_client::ControlClient;

use crate::error::call_peer;
use crate::managers::peers::PeerChannels;

/// Timeout for fetching member states from the leader.
const FETCH_MEMBERS_TIMEOUT: Duration = Duration::from_secs(3);

/// Handle to the group of managers.
#[derive(Clone)]
pub enum Managers {
    /// No replication. This manager is always the leader and has no peers.
    Standalone,
    /// Replicated through Raft.
    Replicated(Replica),
}

impl Managers {
    /// Waits until the local store reflects every write acknowledged before the call. Leader only.
    pub async fn read_barrier(&self) -> Result<(), StoreError> {
        match self {
            Self::Standalone => Ok(()),
            Self::Replicated(replica) => replica.read_barrier().await,
        }
    }

    /// Like [`Self::read_barrier`], but also works on a follower.
    pub async fn catch_up(&self) -> Result<(), StoreError> {
        match self {
            Self::Standalone => Ok(()),
            Self::Replicated(replica) => replica.catch_up().await,
        }
    }

    /// Removes the node's Raft member, if any. Leader only.
    pub async fn remove_member(&self, node_id: &Id<Node>) -> Result<(), StoreError> {
        let Self::Replicated(replica) = self else { return Ok(()) };
        if !replica.members().iter().any(|m| m.member.node_id == node_id) {
            return Ok(());
        }

        let removal: BoxFuture<'_, _> = Box::pin(replica.remove_member(node_id));
        match removal.await {
            // Already removed by a concurrent request.
            Err(StoreError::NotFound { .. }) => Ok(()),
            result => result,
        }
    }

    /// Adds a member or updates its address. If the node rejoins with a new Raft ID after losing
    /// its log, the old member is removed first. Leader only.
    pub async fn add_member(&self, member: Member) -> Result<(), StoreError> {
        let Self::Replicated(replica) = self else { return Ok(()) };
        let addition: BoxFuture<'_, _> = Box::pin(replica.add_member(member));
        addition.await
    }

    /// Transfers leadership to another manager. No-op in standalone mode. Leader only.
    pub async fn transfer_leadership(&self) -> Result<(), StoreError> {
        let Self::Replicated(replica) = self else { return Ok(()) };
        let transfer: BoxFuture<'_, _> = Box::pin(replica.transfer_leadership());
        transfer.await
    }

    /// Fails if this manager has insufficient disk space for new objects.
    pub fn check_disk_space(&self) -> Result<(), InsufficientSpace> {
        match self {
            Self::Standalone => Ok(()),
            Self::Replicated(replica) => replica.check_disk_space(),
        }
    }

    /// Returns the member states as tracked by the leader. Empty in standalone mode.
    pub fn members(&self) -> Vec<MemberState> {
        match self {
            Self::Standalone => Vec::new(),
            Self::Replicated(replica) => replica.members(),
        }
    }

    /// Returns the manager statuses by node ID, for API responses.
    pub fn statuses(&self) -> BTreeMap<IdBuf<Node>, ManagerStatus> {
        statuses(self.members())
    }
}

/// Converts member states to manager statuses by node ID.
pub fn statuses(members: Vec<MemberState>) -> BTreeMap<IdBuf<Node>, ManagerStatus> {
    members.into_iter().map(|m| (m.member.node_id.clone(), manager_status(m))).collect()
}

/// Fetches the member states from the leader. Returns `None` on error or timeout.
pub async fn fetch_members(peers: &PeerChannels, leader: &Member) -> Option<Vec<MemberState>> {
    let channel = peers.channel(leader).ok()?;
    let mut control = ControlClient::new(channel);
    let request = ListNodesRequest { roles: vec![NodeRole::Manager.into()], ..Default::default() };

    let response = call_peer(FETCH_MEMBERS_TIMEOUT, control.list_nodes(request)).await.ok()?;
    Some(response.nodes.into_iter().filter_map(member_state).collect())
}

/// The inverse of [`manager_status`]. Returns `None` for a node that is not a Raft member.
fn member_state(node: Node) -> Option<MemberState> {
    let status = node.manager_status?;
    let reachability = status.reachability();

    Some(MemberState {
        member: Member { raft_id: status.raft_id, node_id: IdBuf::new(node.id), addr: status.addr },
        is_voter: reachability != Reachability::Unknown,
        reachable: reachability == Reachability::Reachable,
        is_leader: status.leader,
    })
}

fn manager_status(state: MemberState) -> ManagerStatus {
    let reachability = if !state.is_voter {
        // A learner does not contribute to the quorum yet.
        Reachability::Unknown
    } else if state.reachable || state.is_leader {
        Reachability::Reachable
    } else {
        Reachability::Unreachable
    };
    ManagerStatus {
        raft_id: state.member.raft_id,
        addr: state.member.addr,
        leader: state.is_leader,
        reachability: reachability.into(),
    }
}
