//! The `Usage` gRPC service. Responds from the current term's usage records if this manager is the leader.

use swarm_api::*;
use tonic::{Request, Response, Status};

use crate::clock::Clock;
use crate::error::ApiError;
use crate::leader::state::LeaderWatch;

/// Serves [`Usage`](usage_server::Usage).
pub struct UsageService {
    pub leader_state: LeaderWatch,
    pub clock: Clock,
}

#[tonic::async_trait]
impl usage_server::Usage for UsageService {
    async fn get_usage(
        &self,
        request: Request<GetUsageRequest>,
    ) -> Result<Response<GetUsageResponse>, Status> {
        let records = self.leader_state.borrow().services().map(|s| s.dispatcher.usage());
        let records = records.ok_or_else(|| Status::from(ApiError::no_leader()))?;
        Ok(Response::new(records.query(request.get_ref(), self.clock.now_nanos())))
    }
}
