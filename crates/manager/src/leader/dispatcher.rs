//! The `Dispatcher` gRPC service. Delegates each RPC to the current term's dispatcher if this
//! manager is the leader.
//!
//! The RPCs are implemented in `dispatch`.

use dispatcher_server::Dispatcher as DispatcherRpc;
use swarm_access::error::ApiError;
use swarm_dispatcher::Dispatcher;
use swarm_rpc::prelude::*;
use tonic::{Request, Response, Status};

use crate::leader::state::LeaderWatch;

/// Service front end for the leader's dispatcher.
pub struct DispatcherService {
    leader_state: LeaderWatch,
}

impl DispatcherService {
    /// Creates a service that delegates to the dispatcher published in `leader_state`.
    pub fn new(leader_state: LeaderWatch) -> Self {
        Self { leader_state }
    }

    fn current_dispatcher(&self) -> Result<Dispatcher, Status> {
        let state = self.leader_state.borrow();
        let dispatcher = state.services().map(|services| services.dispatcher.clone());
        dispatcher.ok_or_else(|| ApiError::no_leader().into())
    }
}

impl DispatcherRpc for DispatcherService {
    type SessionStream = <Dispatcher as DispatcherRpc>::SessionStream;
    type AssignmentsStream = <Dispatcher as DispatcherRpc>::AssignmentsStream;

    async fn session(
        &self,
        request: Request<SessionRequest>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        self.current_dispatcher()?.session(request).await
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        self.current_dispatcher()?.heartbeat(request).await
    }

    async fn update_task_status(
        &self,
        request: Request<UpdateTaskStatusRequest>,
    ) -> Result<Response<UpdateTaskStatusResponse>, Status> {
        self.current_dispatcher()?.update_task_status(request).await
    }

    async fn assignments(
        &self,
        request: Request<AssignmentsRequest>,
    ) -> Result<Response<Self::AssignmentsStream>, Status> {
        self.current_dispatcher()?.assignments(request).await
    }

    async fn networks_applied(
        &self,
        request: Request<NetworksAppliedRequest>,
    ) -> Result<Response<NetworksAppliedResponse>, Status> {
        self.current_dispatcher()?.networks_applied(request).await
    }

    async fn await_drained(
        &self,
        request: Request<AwaitDrainedRequest>,
    ) -> Result<Response<AwaitDrainedResponse>, Status> {
        self.current_dispatcher()?.await_drained(request).await
    }

    async fn wake_service(
        &self,
        request: Request<WakeServiceRequest>,
    ) -> Result<Response<WakeServiceResponse>, Status> {
        self.current_dispatcher()?.wake_service(request).await
    }
}
