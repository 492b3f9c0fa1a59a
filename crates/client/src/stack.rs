//! Stack deployment and rollback. The managers plan and commit each change in one transaction, so
//! an interrupted caller leaves either the old or the new stack. The caller converts Compose files
//! to a spec.

use aws_lc_rs::digest::{SHA256, digest};
use swarm_api::object::Stored;
use swarm_api::stack::NAMESPACE_LABEL;
use swarm_api::{Filters, ObjectChange, Service, StackSpec};
use swarm_rpc::simulate_change_request::Change;
use swarm_rpc::{
    ApplyStackRequest, ListServicesRequest, RollbackStackRequest, SimulateChangeRequest,
    SimulateChangeResponse, StackResult, UploadStackFilesRequest,
};
use tonic::Status;

use crate::{CallError, Client, call};

/// Returns a filter that matches the objects of `stack`.
pub fn filter(stack: &str) -> Filters {
    let labels = [(NAMESPACE_LABEL.to_owned(), stack.to_owned())].into();
    Filters { labels, ..Filters::default() }
}

/// Lists the services of `stack`, without their history.
pub async fn list_services(client: &Client, stack: &str) -> Result<Vec<Service>, CallError> {
    let request = ListServicesRequest {
        filters: Some(filter(stack)),
        omit_history: true,
        ..ListServicesRequest::default()
    };

    let mut services = call!(client, list_services, request)?.services;
    services.retain(|service| {
        let namespace = service.labels().and_then(|labels| labels.get(NAMESPACE_LABEL));
        namespace.is_some_and(|namespace| namespace == stack)
    });
    Ok(services)
}

/// A change to all objects of a stack.
#[derive(Debug, Clone)]
#[allow(clippy::large_enum_variant, reason = "a change is created once and never stored")]
pub enum StackChange {
    /// Deploys a spec.
    Deploy(ApplyStackRequest),
    /// Restores a revision.
    Rollback(RollbackStackRequest),
}

impl StackChange {
    /// Commits the change. Secrets and configs that do not fit in the transaction are uploaded
    /// first.
    pub async fn commit(mut self, client: &Client) -> Result<StackResult, CallError> {
        let uploads = self.split_uploads()?;
        if !uploads.is_empty() {
            // Upload nothing for a stack that would be rejected.
            self.clone().validate(client).await?;
        }

        for spec in uploads {
            call!(client, upload_stack_files, UploadStackFilesRequest { spec: Some(spec) })?;
        }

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

    /// Returns the objects that the change would create, update or remove.
    pub async fn changes(self, client: &Client) -> Result<Vec<ObjectChange>, CallError> {
        Ok(self.dry_run(client, true).await?.stack.unwrap_or_default().changes)
    }

    async fn dry_run(
        mut self,
        client: &Client,
        validate_only: bool,
    ) -> Result<SimulateChangeResponse, CallError> {
        self.split_uploads()?;

        let change = Some(match self {
            Self::Deploy(request) => Change::ApplyStack(request),
            Self::Rollback(request) => Change::RollbackStack(request),
        });
        call!(client, simulate_change, SimulateChangeRequest { change, validate_only })
    }

    /// Reduces the spec to the size limit and returns the uploads. Reports a spec that remains too
    /// large, because a request above the transport's limit would never reach the managers' check.
    fn split_uploads(&mut self) -> Result<Vec<StackSpec>, CallError> {
        let Self::Deploy(ApplyStackRequest { spec: Some(spec), .. }) = self else {
            return Ok(Vec::new());
        };

        let uploads = spec.split_uploads(|data| digest(&SHA256, data).as_ref().to_vec());
        for part in std::iter::once(&*spec).chain(&uploads) {
            part.check_size().map_err(|error| {
                CallError::Rejected(Status::invalid_argument(error.to_string()))
            })?;
        }
        Ok(uploads)
    }
}
