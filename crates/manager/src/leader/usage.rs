//! The `Usage` gRPC service. Responds from the current term's usage records if this manager is the
//! leader.

use swarm_access::error::ApiError;
use swarm_rpc::prelude::*;
use tonic::{Request, Response, Status};

use crate::leader::state::LeaderWatch;

/// Serves [`Usage`](usage_server::Usage).
pub struct UsageService {
    pub leader_state: LeaderWatch,
}

impl usage_server::Usage for UsageService {
    async fn get_usage(
        &self,
        request: Request<GetUsageRequest>,
    ) -> Result<Response<GetUsageResponse>, Status> {
        let dispatcher = self.leader_state.borrow().services().map(|s| s.dispatcher.clone());
        let dispatcher = dispatcher.ok_or_else(|| Status::from(ApiError::no_leader()))?;
        let usage = dispatcher.usage().query(request.get_ref());
        let rates = dispatcher.traffic().rates();
        let traffic = rates.into_iter().map(|(id, rate)| (id.into(), rate)).collect();
        Ok(Response::new(GetUsageResponse { traffic, ..usage }))
    }
}
