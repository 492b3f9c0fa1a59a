//! The managers as one of them reaches the others: who they are, what all of them have agreed on, who leads.
//!
//! It decides nothing about roles (see `membership`) and stores nothing. A standalone store has no peers, which lets every
//! service be tested without Raft.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_api::control_client::ControlClient;
use swarm_api::{ListNodesRequest, ManagerStatus, Node, NodeRole, Reachability};
use swarm_disk::InsufficientSpace;
use swarm_raft_store::{Member, MemberState, Replica, StoreError};

use crate::raft::peers::Peers;

/// A leader that does not say who answers it by then is not waited for.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// All managers, as this one sees them.
#[derive(Clone)]
pub enum Managers {
    /// No replication: always the leader, never a peer.
    Standalone,
    /// Replicated through Raft.
    Replicated(Replica),
}

impl Managers {
    /// After it, the store's view shows every write acknowledged before it was called.
    pub async fn read_barrier(&self) -> Result<(), StoreError> {
        match self {
            Self::Standalone => Ok(()),
            Self::Replicated(replica) => replica.read_barrier().await,
        }
    }

    /// Removes the member on this node, if there is one. Leader only.
    pub async fn remove(&self, node_id: &str) -> Result<(), StoreError> {
        let Self::Replicated(replica) = self else { return Ok(()) };
        if !replica.members().iter().any(|m| m.member.node_id == node_id) {
            return Ok(());
        }
        let removal: BoxFuture<'_, _> = Box::pin(replica.remove_member(node_id));
        match removal.await {
            // Someone else was faster.
            Err(StoreError::NotFound { .. }) => Ok(()),
            result => result,
        }
    }

    /// Adds a member, or gives it its new address. One that lost its log comes back under a new raft id: its old self goes
    /// first. Leader only.
    pub async fn add(&self, member: Member) -> Result<(), StoreError> {
        let Self::Replicated(replica) = self else { return Ok(()) };
        let addition: BoxFuture<'_, _> = Box::pin(replica.add_member(member));
        addition.await
    }

    /// Hands leadership to another manager; does nothing when standalone. Leader only.
    pub async fn transfer_leadership(&self) -> Result<(), StoreError> {
        let Self::Replicated(replica) = self else { return Ok(()) };
        let transfer: BoxFuture<'_, _> = Box::pin(replica.transfer_leadership());
        transfer.await
    }

    /// An error while this manager's disk has no room for anything new.
    pub fn check_disk_space(&self) -> Result<(), InsufficientSpace> {
        match self {
            Self::Standalone => Ok(()),
            Self::Replicated(replica) => replica.check_disk_space(),
        }
    }

    /// Members as the leader sees them; empty when standalone.
    pub fn members(&self) -> Vec<MemberState> {
        match self {
            Self::Standalone => Vec::new(),
            Self::Replicated(replica) => replica.members(),
        }
    }

    /// Manager status by node id, for answers to clients.
    pub fn statuses(&self) -> BTreeMap<String, ManagerStatus> {
        statuses(self.members())
    }
}

/// Manager status by node id.
pub(crate) fn statuses(members: Vec<MemberState>) -> BTreeMap<String, ManagerStatus> {
    members.into_iter().map(|m| (m.member.node_id.clone(), manager_status(m))).collect()
}

/// The members as the leader sees them; `None` if it does not say.
pub(crate) async fn fetch_members(peers: &Peers, leader: &Member) -> Option<Vec<MemberState>> {
    let channel = peers.channel(leader).ok()?;
    let mut control = ControlClient::new(channel);
    let request = ListNodesRequest { roles: vec![NodeRole::Manager.into()], ..Default::default() };
    let nodes = tokio::time::timeout(LIST_TIMEOUT, control.list_nodes(request)).await.ok()?.ok()?;
    let state = |node: Node| {
        let status = node.manager_status?;
        let reachability = status.reachability();
        Some(MemberState {
            member: Member { raft_id: status.raft_id, node_id: node.id, addr: status.addr },
            voter: reachability != Reachability::Unknown,
            reachable: reachability == Reachability::Reachable,
            is_leader: status.leader,
        })
    };
    Some(nodes.into_inner().nodes.into_iter().filter_map(state).collect())
}

fn manager_status(state: MemberState) -> ManagerStatus {
    let reachability = if !state.voter {
        // It is let in, but nothing may count on it yet.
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
