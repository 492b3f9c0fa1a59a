//! Service operations: update, scale, restart and roll back.

use swarm_api::{RegistryAuth, Service, ServiceSpec};
use swarm_rpc::{GetServiceRequest, UpdateServiceRequest};
use tonic::Status;

use super::retry::Retry;
use crate::{CallError, Client, call};

/// Result of a service update.
#[derive(Debug)]
#[must_use = "the warnings should be shown to the user"]
pub struct ServiceUpdate {
    /// The updated service.
    pub service: Service,
    /// Warnings returned by the manager.
    pub warnings: Vec<String>,
}

impl ServiceUpdate {
    /// Appends the warnings to a one-line message.
    pub fn with_warnings(self, message: String) -> String {
        let mut parts = vec![message];
        parts.extend(self.warnings.iter().map(|text| swarm_api::text::warning::with_prefix(text)));
        parts.join("; ")
    }
}

impl Client {
    /// Looks up a service by name or ID.
    pub async fn get_service(&self, reference: &str) -> Result<Service, CallError> {
        let request = GetServiceRequest { service: reference.to_owned() };
        Ok(call!(self, get_service, request)?.service.unwrap_or_default())
    }

    /// Applies `change` to the spec of a service. A `registry_auth` of `None` keeps the stored
    /// credentials.
    pub async fn update_service<E: From<CallError>>(
        &self,
        reference: &str,
        registry_auth: Option<RegistryAuth>,
        change: impl Fn(&mut ServiceSpec) -> Result<(), E>,
    ) -> Result<ServiceUpdate, E> {
        self.update_service_with(reference, |service| {
            let request = update_request(service, &change)?;
            Ok(UpdateServiceRequest { registry_auth: registry_auth.clone(), ..request })
        })
        .await
    }

    /// Sets the replica count of a replicated service or job.
    pub async fn scale_service(
        &self,
        reference: &str,
        replicas: u64,
    ) -> Result<ServiceUpdate, CallError> {
        self.update_service(reference, None, |spec| scale(spec, replicas)).await
    }

    /// Replaces all tasks of a service with a rolling update, or reruns a job.
    pub async fn restart_service(&self, reference: &str) -> Result<ServiceUpdate, CallError> {
        self.update_service(reference, None, |spec| {
            spec.task.get_or_insert_default().force_update += 1;
            Ok(())
        })
        .await
    }

    /// Starts a rollback to `to_version`, or to the previous spec if it is 0.
    pub async fn roll_back_service(
        &self,
        reference: &str,
        to_version: u64,
    ) -> Result<ServiceUpdate, CallError> {
        let mut first_spec = None;

        self.update_service_with(reference, |service| {
            // If another client changed the spec since the first attempt, a retry would silently
            // undo that change. Any other conflict only reflects update progress.
            let first_spec = first_spec.get_or_insert_with(|| service.spec.clone());
            if *first_spec != service.spec {
                let name = service.spec_name();
                return Err(CallError::Rejected(Status::aborted(format!(
                    "service {name} was modified concurrently: check 'swarmctl service history \
                     {name}' and try again"
                ))));
            }

            rollback_request(service, to_version)
        })
        .await
    }

    /// Sends the request that `build_request` derives from the latest version of a service.
    pub async fn update_service_with<E: From<CallError>>(
        &self,
        reference: &str,
        mut build_request: impl FnMut(&Service) -> Result<UpdateServiceRequest, E>,
    ) -> Result<ServiceUpdate, E> {
        let mut retry = Retry::new();
        loop {
            let service = self.get_service(reference).await?;
            let request = build_request(&service)?;

            match call!(self, update_service, request) {
                Ok(response) => {
                    let service = response.service.unwrap_or(service);
                    return Ok(ServiceUpdate { service, warnings: response.warnings });
                }
                Err(error) => retry.backoff(error, &format!("service {reference}")).await?,
            }
        }
    }
}

/// Sets the replica count in a spec. Fails for a global service or global job.
pub fn scale(spec: &mut ServiceSpec, replicas: u64) -> Result<(), CallError> {
    if !spec.set_replicas(replicas) {
        let message = "scale can only be used with replicated or replicated-job mode";
        return Err(CallError::Rejected(Status::invalid_argument(message)));
    }
    Ok(())
}

/// Builds the request that applies `change` to the spec of `service`.
pub fn update_request<E>(
    service: &Service,
    change: impl FnOnce(&mut ServiceSpec) -> Result<(), E>,
) -> Result<UpdateServiceRequest, E> {
    let mut spec = service.spec.clone().unwrap_or_default();
    change(&mut spec)?;
    Ok(UpdateServiceRequest { spec: Some(spec), ..empty_request(service) })
}

/// Builds the request to roll back to `to_version`, or to the previous spec if `to_version` is 0.
pub fn rollback_request(
    service: &Service,
    to_version: u64,
) -> Result<UpdateServiceRequest, CallError> {
    let rollback = to_version == 0;
    if rollback && service.previous_spec.is_none() {
        let message = format!("service {} does not have a previous spec", service.spec_name());
        return Err(CallError::Rejected(Status::failed_precondition(message)));
    }

    Ok(UpdateServiceRequest { rollback, rollback_to: to_version, ..empty_request(service) })
}

fn empty_request(service: &Service) -> UpdateServiceRequest {
    let version = service.meta.and_then(|meta| meta.version);
    UpdateServiceRequest { service_id: service.id.clone(), version, ..Default::default() }
}
