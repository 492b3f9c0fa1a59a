//! Creates or updates services by name, for stack deployments and rollbacks.

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;

use super::batch::BatchLimiter;
use super::{ServiceUpdate, create_one, new_service};
use crate::context::ControlContext;
use crate::operator::restricted_client;
use crate::status::service_status;

/// Applies defaults to the spec of a declared service and runs the validation that does not require
/// the store.
pub fn validate(Service { id, spec, registry_auth, .. }: Service) -> Result<Service, ApiError> {
    let request =
        CreateServiceRequest { spec, registry_auth, allow_unrunnable: true, ..Default::default() };
    new_service(id, request)
}

/// Writes the services of one transaction. The caller checks port conflicts after the last write.
pub struct ServiceApplier<'a> {
    context: &'a ControlContext,
    limiter: BatchLimiter,
    now: UnixTime,
}

impl<'a> ServiceApplier<'a> {
    pub fn new(context: &'a ControlContext) -> Self {
        let limiter = BatchLimiter::new(context.client.as_ref());
        Self { context, limiter, now: context.clock.now() }
    }

    /// Updates the service that has the name of `desired`, or creates it with the ID of `desired`.
    /// The result has no action if the spec is unchanged.
    pub fn apply(
        &mut self,
        tx: &mut Transaction,
        desired: Service,
    ) -> Result<AppliedService, ApiError> {
        let name = desired.name().to_owned();
        let Service { id, spec, registry_auth, image_access, .. } = desired;

        let (id, action) = match tx.view().by_name::<Service>(&name) {
            None => {
                let new = Service { id: id.clone(), spec, registry_auth, ..Service::default() };
                create_one(self.context, tx, new, self.now)?;
                (id, Some(ChangeAction::Created))
            }
            Some(stored) => {
                let id = stored.id.clone();
                // Credentials are passed on only if they have changed.
                let registry_auth =
                    registry_auth.filter(|auth| stored.registry_auth.as_ref() != Some(auth));
                let request = UpdateServiceRequest {
                    service_id: id.clone(),
                    registry_auth,
                    // The stack's number of replicas is stored as it is. It is 1 if the file has
                    // none.
                    explicit_replicas: true,
                    ..UpdateServiceRequest::default()
                };
                let spec = spec.map(|spec| with_runtime_state(tx.view(), spec, stored));
                let update = ServiceUpdate { request, spec };

                let is_noop = update.is_noop(self.context, tx.view())?;
                if !is_noop || update.request.registry_auth.is_some() {
                    update.execute(self.context, tx, self.now)?;
                }
                let action = if is_noop { None } else { Some(ChangeAction::Updated) };
                (id, action)
            }
        };

        self.limiter.add(tx.view(), Id::new(&id))?;

        // In a rollback, `desired` carries the restrictions on images that applied to
        // the restored spec. If an operator wrote that spec and an admin restores it, they must
        // apply again, although an admin's change would normally lift them.
        let restores_restrictions = action.is_some()
            && restricted_client(self.context.client.as_ref()).is_none()
            && !image_access.is_empty();
        if restores_restrictions {
            let mut service = tx.view().resolve::<Service>(&id)?.clone();
            for (image, access) in image_access {
                let image = self.context.admission().pinned(&image).unwrap_or(image);
                service.image_access.insert(image, access);
            }
            tx.update(service)?;
        }
        Ok(AppliedService { id, name, action: action.map(Into::into) })
    }
}

/// Copies into a declared spec the values that have changed at run time and that a deployment must
/// not reset: an automatically updated image, the counter of forced restarts, and the replica count
/// of an autoscaled service, clamped to the new range. Work that has failed is forced to run again.
fn with_runtime_state(view: &View, mut spec: ServiceSpec, stored: &Service) -> ServiceSpec {
    stored.keep_auto_updated_image(&mut spec);
    let needs_retry = has_failed_work(view, stored);
    if let (Some(task), Some(stored)) = (&mut spec.task, stored.task_spec()) {
        task.force_update = stored.force_update.wrapping_add(u64::from(needs_retry));
    }
    spec.keep_autoscaled_replicas(stored);
    spec
}

/// Returns whether a deployment that leaves the service unchanged would only report an old failure:
/// that of a job, or of tasks that are not restarted. Nothing that runs is interrupted for a retry.
fn has_failed_work(view: &View, service: &Service) -> bool {
    let tasks = || view.tasks_by_service(service.id()).filter(|task| service.is_current_task(task));
    let is_running = |task: &Task| matches!(task.state(), TaskState::Starting | TaskState::Running);
    if service.schedule().is_some() || tasks().any(|task| task.should_run() && is_running(task)) {
        return false;
    }

    match service.latest_run().map(JobRun::state) {
        Some(RunState::Active) => tasks().any(Task::has_failed),
        Some(state) => state == RunState::Failed,
        None => {
            let rollout = service_status(view, service).rollout;
            rollout.is_some_and(|rollout| rollout.state() == rollout_status::State::Failed)
        }
    }
}
