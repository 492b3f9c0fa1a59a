//! Handles Raft join and leave requests on the leader.

use swarm_access::authorize::calling_node;
use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_access::managers::quorum::check_removal;
use swarm_access::managers::quorum::desired_workers;
use swarm_access::managers::reachability::check_reachable;
use swarm_api::id::{Id, IdBuf};
use swarm_ca::Credentials;
use swarm_controller::clock::Clock;
use swarm_raft_store::{Member, Store};
use swarm_rpc::prelude::*;
use tonic::{Request, Response, Status};

use super::{apply_role, store_manager_addresses};

/// The `RaftMembership` gRPC service.
pub struct MembershipService {
    store: Store,
    managers: Managers,
    credentials: Credentials,
    clock: Clock,
}

impl MembershipService {
    /// Creates a service that manages the membership of `managers`.
    pub fn new(store: Store, managers: Managers, credentials: Credentials, clock: Clock) -> Self {
        Self { store, managers, credentials, clock }
    }

    async fn join(
        &self,
        node_id: &Id<Node>,
        request: RaftJoinRequest,
    ) -> Result<RaftJoinResponse, ApiError> {
        self.managers.read_barrier().await?;

        let is_manager = self.store.view().get::<Node>(node_id).is_some_and(|node| {
            node.role() == NodeRole::Manager
                && node.spec.as_ref().is_some_and(|spec| spec.desired_role() == NodeRole::Manager)
        });
        if !is_manager {
            return Err(ApiError::Denied(format!(
                "node {node_id} is not a manager of this swarm: promote it first"
            )));
        }

        if request.check_only {
            check_reachable(&self.credentials, node_id, &request.addr).await?;
            return Ok(RaftJoinResponse::default());
        }

        if request.raft_id == 0 || request.addr.is_empty() {
            return Err(ApiError::Invalid("join request requires a Raft ID and an address".into()));
        }

        let member =
            Member { raft_id: request.raft_id, node_id: IdBuf::new(node_id), addr: request.addr };
        // If the replica lost its log and has a new Raft ID, this removes its old member first.
        self.managers.add_member(member.clone()).await?;
        store_manager_addresses(&self.store, &self.clock, std::slice::from_ref(&member)).await?;

        let members = self.managers.members().into_iter().map(|m| RaftMember {
            raft_id: m.member.raft_id,
            node_id: m.member.node_id.into(),
            addr: m.member.addr,
        });
        Ok(RaftJoinResponse { raft_id: member.raft_id, members: members.collect() })
    }

    async fn leave(&self, node_id: &Id<Node>) -> Result<(), ApiError> {
        self.managers.read_barrier().await?;
        let members = self.managers.members();
        check_removal(&members, node_id, &desired_workers(&self.store.view()))?;

        // Set the desired role first. A removed replica tries to rejoin, which is rejected only if
        // its desired role is worker.
        self.set_desired_worker(node_id, |_| {}).await?;

        // The leader cannot remove itself, so the client must retry with the next one.
        if members.iter().any(|m| m.is_leader && m.member.node_id == node_id) {
            self.managers.transfer_leadership().await?;
            return Err(ApiError::Unavailable(
                "the leader transferred leadership: try again".into(),
            ));
        }

        self.managers.remove_member(node_id).await?;
        self.set_desired_worker(node_id, |node| apply_role(node, NodeRole::Worker)).await
    }

    /// Applies `edit` to the node and sets its desired role to worker.
    async fn set_desired_worker(
        &self,
        node_id: &Id<Node>,
        edit: impl Fn(&mut Node) + Sync,
    ) -> Result<(), ApiError> {
        self.store
            .transact(self.clock.now(), |tx| {
                let Some(mut node) = tx.view().get::<Node>(node_id).cloned() else {
                    return Ok(());
                };
                edit(&mut node);
                node.spec.get_or_insert_default().set_desired_role(NodeRole::Worker);
                Ok(tx.update(node)?)
            })
            .await
    }
}

impl raft_membership_server::RaftMembership for MembershipService {
    async fn join(
        &self,
        request: Request<RaftJoinRequest>,
    ) -> Result<Response<RaftJoinResponse>, Status> {
        let node_id = calling_node(&request)?;
        Ok(Response::new(Self::join(self, &node_id, request.into_inner()).await?))
    }

    async fn leave(
        &self,
        request: Request<RaftLeaveRequest>,
    ) -> Result<Response<RaftLeaveResponse>, Status> {
        let requested_node_id = request.get_ref().node_id.clone();
        let node_id = if requested_node_id.is_empty() {
            calling_node(&request)?
        } else {
            IdBuf::new(requested_node_id)
        };

        swarm_rpc::audit::set_object(&request, |_| {
            let view = self.store.view();
            format!(
                "manager {}",
                view.get::<Node>(&node_id).map_or(node_id.as_str(), Node::hostname)
            )
        });

        Self::leave(self, &node_id).await?;
        Ok(Response::new(RaftLeaveResponse {}))
    }
}
