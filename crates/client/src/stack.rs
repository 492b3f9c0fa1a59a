//! Stack deployment and rollback. The managers plan and commit each change in one transaction, so an interrupted caller
//! leaves either the old or the new stack. The caller converts Compose files to a spec.

use swarm_api::simulate_change_request::Change;
use swarm_api::{
    ApplyStackRequest, RollbackStackRequest, SimulateChangeRequest, SimulateChangeResponse,
    StackResult,
};
use tonic::Status;

use crate::{CallError, Client, call};

/// A change to all objects of a stack.
#[derive(Debug, Clone)]
pub enum StackChange {
    /// Deploys a spec.
    Deploy(ApplyStackRequest),
    /// Restores a revision.
    Rollback(RollbackStackRequest),
}

impl StackChange {
    /// Commits the change.
    pub async fn commit(self, client: &Client) -> Result<StackResult, CallError> {
        self.check_size()?;
        let result = match self {
            Self::Deploy(request) => call!(client, apply_stack, request)?.result,
            Self::Rollback(request) => call!(client, rollback_stack, request)?.result,
        };
        Ok(result.unwrap_or_default())
    }

    /// Returns the effect that the change would have on objects and tasks.
    pub async fn simulate(self, client: &Client) -> Result<SimulateChangeResponse, CallError> {
        self.dry_run(client, false).await
    }

    /// Fails if the managers would reject the change.
    pub async fn validate(self, client: &Client) -> Result<(), CallError> {
        self.dry_run(client, true).await.map(drop)
    }

    async fn dry_run(
        self,
        client: &Client,
        validate_only: bool,
    ) -> Result<SimulateChangeResponse, CallError> {
        self.check_size()?;
        let change = Some(match self {
            Self::Deploy(request) => Change::ApplyStack(request),
            Self::Rollback(request) => Change::RollbackStack(request),
        });
        call!(client, simulate_change, SimulateChangeRequest { change, validate_only })
    }

    /// Reports the stack size limit, which a request above the transport's limit would never reach.
    fn check_size(&self) -> Result<(), CallError> {
        let Self::Deploy(ApplyStackRequest { spec: Some(spec), .. }) = self else { return Ok(()) };
        spec.check_size()
            .map_err(|error| CallError::Rejected(Status::invalid_argument(error.to_string())))
    }
}
