//! Service handlers: create, update, roll back and remove. `reconcile` manages the tasks.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::time::from_nanos;
use swarm_orchestrator::{job, revision};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;

use crate::context::{ControlContext, stored_cluster};
use crate::operator::update::enforce_private_userns;
use crate::operator::{dns_scope, restricted_client};
use crate::status::task_counts;
use crate::{filter, redact};

pub(crate) mod addresses;
mod admission;
pub mod auto_update;
pub(crate) mod batch;
pub mod canary;
pub(crate) mod canonical;
pub mod declarative;
pub mod image_access;
pub mod ports;
pub mod problems;
mod resolve;
mod rpc;
mod validate;
pub(crate) mod volume_warnings;
pub(crate) mod warnings;

pub async fn create(
    context: &ControlContext,
    request: CreateServiceRequest,
) -> Result<CreateServiceResponse, ApiError> {
    let request = BatchUpdateServicesRequest { creations: vec![request], ..Default::default() };
    let BatchUpdateServicesResponse { mut services, warnings } =
        batch_update(context, request).await?;
    Ok(CreateServiceResponse { service: services.pop(), warnings })
}

/// Applies several service changes in one transaction. Conflicts are checked after all changes, so two services can swap ports.
pub async fn batch_update(
    context: &ControlContext,
    request: BatchUpdateServicesRequest,
) -> Result<BatchUpdateServicesResponse, ApiError> {
    let BatchUpdateServicesRequest { removals, creations, updates } = request;
    batch::check_count(context.client.as_ref(), removals.len() + creations.len() + updates.len())?;
    let now = context.clock.now_nanos();
    let new_services = creations.into_iter().enumerate();
    let new_services =
        new_services.map(|(index, request)| new_service(context.nth_new_id(index), request));
    let new_services: Vec<Service> = new_services.collect::<Result<_, ApiError>>()?;
    let updates: Vec<ServiceUpdate> =
        updates.into_iter().map(ServiceUpdate::from_request).collect::<Result<_, _>>()?;
    let references = updates.iter().map(|u| u.request.service_id.clone());
    let references: Vec<String> =
        new_services.iter().map(|service| service.id.clone()).chain(references).collect();
    let previous = context.store.view();
    let commit = context.write_idempotent(|tx| {
        let before = tx.view().clone();
        for request in &removals {
            remove_one(tx, &request.service)?;
        }
        let (mut ids, mut batch) = (Vec::new(), batch::BatchLimiter::new(context.client.as_ref()));
        for service in &new_services {
            create_one(context, tx, service.clone(), now)?;
            batch.add(tx.view(), &service.id)?;
            ids.push(service.id.clone());
        }
        for update in &updates {
            let id = update.execute(context, tx, now)?;
            batch.add(tx.view(), &id)?;
            ids.push(id);
        }
        ids.iter().try_for_each(|id| ports::check_conflicts(&before, tx.view(), id))?;
        ids.iter().try_for_each(|id| addresses::check(&before, tx.view(), id))?;
        Ok(ids)
    });
    // An earlier attempt of this request may have already committed the change.
    let ids = commit.await?.unwrap_or(references);
    let view = context.store.view();
    let resolved = ids.iter().map(|id| view.resolve::<Service>(id).cloned());
    let services: Vec<Service> = resolved.collect::<Result<_, _>>()?;
    let mut warnings: Vec<String> = services
        .iter()
        .flat_map(|service| warnings::for_service(context, &view, service))
        .collect();
    warnings
        .extend(services.iter().flat_map(|s| volume_warnings::for_change(context, &previous, s)));
    warnings.extend(services.iter().filter_map(|service| canary::warning(&previous, service)));
    warnings.extend(services.iter().filter_map(|s| warnings::update_downtime(&previous, s)));
    let services = services.into_iter().map(redact::service).collect();
    Ok(BatchUpdateServicesResponse { services, warnings })
}

/// Builds a new service, running the validation that does not require the store.
fn new_service(id: String, request: CreateServiceRequest) -> Result<Service, ApiError> {
    validate::registry_auth(request.registry_auth.as_ref())?;
    Ok(Service {
        id,
        spec: Some(validate::service(require_spec(request.spec)?, request.allow_unrunnable)?),
        registry_auth: request.registry_auth,
        ..Service::default()
    })
}

/// Converts a requested spec to its stored form: resolves names to IDs and applies the settings required by the client's
/// role. `stored` is the service being updated.
fn prepare_spec(
    context: &ControlContext,
    view: &View,
    stored: Option<&Service>,
    spec: ServiceSpec,
) -> Result<ServiceSpec, ApiError> {
    // The checks of grants and ownership assume a well-formed spec.
    if restricted_client(context.client.as_ref()).is_some() {
        validate::runnable(&spec)?;
    }
    let mut spec = resolve::service(view, spec)?;
    resolve::check_variables(context.client.as_ref(), view, &spec)?;
    if context.admission().has_evidence() && admission::is_required(stored, &spec) {
        context.admission().pin(&mut spec);
    }
    let before = stored.and_then(|service| service.spec.as_ref());
    enforce_private_userns(context.client.as_ref(), before, &mut spec)?;
    Ok(spec)
}

fn create_one(
    context: &ControlContext,
    tx: &mut Transaction,
    mut service: Service,
    now: i64,
) -> Result<(), ApiError> {
    service.spec =
        Some(prepare_spec(context, tx.view(), None, service.spec.take().unwrap_or_default())?);
    dns_scope::update_scope(context.client.as_ref(), None, &mut service);
    image_access::update_records(context, tx.view(), &mut service, false)?;
    if service.is_job() && service.schedule().is_none() {
        job::start_run(&mut service, now, "");
    }
    check_service(context, tx.view(), &mut service)?;
    Ok(tx.create(service)?)
}

pub async fn list(
    context: &ControlContext,
    request: ListServicesRequest,
) -> Result<ListServicesResponse, ApiError> {
    let filter = filter::compile(request.filters.as_ref())?;
    let modes: BTreeSet<&str> = request.modes.iter().map(String::as_str).collect();
    let view = context.view().await?;
    let is_match = |service: &&Service| {
        filter.matches(*service, &[service.name()])
            && (modes.is_empty() || modes.contains(service.mode_name()))
    };
    let to_response = |service: &&Service| match (request.versions_only, request.omit_history) {
        (true, _) => Service { id: service.id.clone(), meta: service.meta, ..Service::default() },
        (false, true) => without_history(service),
        (false, false) => redact::service(Service::clone(service)),
    };
    let services: Vec<&Service> = view.all::<Service>().filter(is_match).collect();
    let counts = services.iter().map(|s| (s.id.clone(), task_counts(&view, s))).collect();
    let with_status = services.iter().filter(|_| request.include_status);
    let statuses = with_status.map(|s| (s.id.clone(), context.statuses.get(&view, s))).collect();
    let services = services.iter().map(to_response).collect();
    Ok(ListServicesResponse { services, counts, statuses })
}

/// Copies a service without its credentials and its history, which accounts for most of its size.
fn without_history(service: &Service) -> Service {
    Service {
        id: service.id.clone(),
        meta: service.meta,
        spec: service.spec.clone(),
        spec_version: service.spec_version,
        previous_spec: service.previous_spec.clone(),
        previous_spec_version: service.previous_spec_version,
        endpoint: service.endpoint.clone(),
        update_status: service.update_status.clone(),
        canary: service.canary.clone(),
        history: Vec::new(),
        job_status: service.job_status.clone(),
        dependencies_met_version: service.dependencies_met_version,
        dependents_restarted_version: service.dependents_restarted_version,
        dependency_restart_version: service.dependency_restart_version,
        scale_events: service.scale_events.clone(),
        registry_auth: None,
        dns_scope: service.dns_scope.clone(),
        image_access: service.image_access.clone(),
        image_evidence: service.image_evidence.clone(),
        auto_update_status: service.auto_update_status.clone(),
        label_routes: service.label_routes.clone(),
        auth_target: service.auth_target,
        critical_vulnerabilities: None,
    }
}

pub async fn get(
    context: &ControlContext,
    request: GetServiceRequest,
) -> Result<GetServiceResponse, ApiError> {
    let view = context.view().await?;
    let service = view.resolve::<Service>(&request.service)?;
    let counts = Some(task_counts(&view, service));
    Ok(GetServiceResponse { service: Some(redact::service(service.clone())), counts })
}

pub async fn update(
    context: &ControlContext,
    request: UpdateServiceRequest,
) -> Result<UpdateServiceResponse, ApiError> {
    let request = BatchUpdateServicesRequest { updates: vec![request], ..Default::default() };
    let BatchUpdateServicesResponse { mut services, warnings } =
        batch_update(context, request).await?;
    Ok(UpdateServiceResponse { service: services.pop(), warnings })
}

/// A validated update of one service.
struct ServiceUpdate {
    request: UpdateServiceRequest,
    /// The new spec; `None` for a rollback.
    spec: Option<ServiceSpec>,
}

impl ServiceUpdate {
    fn from_request(mut request: UpdateServiceRequest) -> Result<ServiceUpdate, ApiError> {
        let is_rollback = request.rollback || request.rollback_to > 0;
        let spec = if is_rollback {
            None
        } else {
            Some(validate::service(require_spec(request.spec.take())?, request.allow_unrunnable)?)
        };
        validate::registry_auth(request.registry_auth.as_ref())?;
        Ok(ServiceUpdate { request, spec })
    }

    /// Returns the spec to store, or `None` for a rollback.
    fn desired_spec(
        &self,
        context: &ControlContext,
        view: &View,
        stored: &Service,
    ) -> Result<Option<ServiceSpec>, ApiError> {
        let Some(mut spec) = self.spec.clone() else { return Ok(None) };
        if !self.request.explicit_replicas {
            spec.wake_if_needed(stored);
        }
        prepare_spec(context, view, Some(stored), spec).map(Some)
    }

    /// Returns whether the service already matches the update. Rewriting the spec of a paused update resumes it, so that
    /// is not a no-op.
    fn is_noop(&self, context: &ControlContext, view: &View) -> Result<bool, ApiError> {
        let stored = view.resolve::<Service>(&self.request.service_id)?;
        let Some(desired) = self.desired_spec(context, view, stored)? else { return Ok(false) };
        let is_same = stored.spec.clone().map(canonical::without_empty_sections)
            == Some(canonical::without_empty_sections(desired));
        Ok(is_same && !stored.is_update_paused())
    }

    /// Applies the update and returns the service ID.
    fn execute(
        &self,
        context: &ControlContext,
        tx: &mut Transaction,
        now: i64,
    ) -> Result<String, ApiError> {
        let stored = tx.view().resolve::<Service>(&self.request.service_id)?.clone();
        let id = stored.id.clone();
        let auth = &self.request.registry_auth;
        let mut changed = match self.desired_spec(context, tx.view(), &stored)? {
            // New credentials with an unchanged spec do not replace tasks or create a revision.
            Some(spec) if auth.is_some() && stored.spec.as_ref() == Some(&spec) => {
                // Resume a paused update, which may have failed because of missing credentials.
                let status = stored.update_status.clone().filter(|_| !stored.is_update_paused());
                Service { update_status: status, ..stored }
            }
            Some(spec) => apply_spec(stored, spec, now)?,
            None => roll_back(context, tx, stored, self.request.rollback_to, now)?,
        };
        image_access::update_records(context, tx.view(), &mut changed, self.spec.is_none())?;
        changed.registry_auth = auth.clone().or(changed.registry_auth);
        dns_scope::update_scope(context.client.as_ref(), tx.view().get(&id), &mut changed);
        check_service(context, tx.view(), &mut changed)?;
        context.set_expected_version(tx.view(), &mut changed, self.request.version);
        tx.update(changed)?;
        Ok(id)
    }
}

/// Runs the checks for a service that is about to be written. `view` shows its stored version.
fn check_service(
    context: &ControlContext,
    view: &View,
    service: &mut Service,
) -> Result<(), ApiError> {
    check_feature_level(view, service)?;
    check_host_access(view, service)?;

    for check in context.write_checks.iter() {
        check.check_service(view, service)?;
    }
    admission::check(context.admission(), view, service)
}

/// Rejects host access if the cluster forbids it.
fn check_host_access(view: &View, service: &Service) -> Result<(), ApiError> {
    let task = service.spec.as_ref().and_then(|spec| spec.task.as_ref());
    let container = task.and_then(|task| task.container.as_ref());
    let requested = container.map(ContainerSpec::host_access_options).unwrap_or_default();
    let is_forbidden = stored_cluster(view)?.spec.as_ref().is_some_and(|s| s.forbid_host_access);
    if requested.is_empty() || !is_forbidden {
        return Ok(());
    }
    let (name, requested) = (service.spec_name(), requested.join(", "));
    Err(ApiError::Invalid(format!(
        "service {name}: {requested}: not allowed in this cluster (see 'update --allow-privileged')"
    )))
}

/// Rejects fields that managers running an older release would drop.
fn check_feature_level(view: &View, service: &Service) -> Result<(), ApiError> {
    crate::feature_level::require_support(view, &feature_gate::GATES.required_to_store(service))
}

/// Removes a service. The reconciler then removes its tasks.
pub async fn remove(
    context: &ControlContext,
    request: RemoveServiceRequest,
) -> Result<RemoveServiceResponse, ApiError> {
    context.write_idempotent(|tx| remove_one(tx, &request.service)).await?;
    Ok(RemoveServiceResponse {})
}

/// Removes a service within a transaction.
pub fn remove_one(tx: &mut Transaction, reference: &str) -> Result<(), ApiError> {
    let id = tx.view().resolve::<Service>(reference)?.id.clone();
    Ok(tx.remove::<Service>(&id)?)
}

fn require_spec(spec: Option<ServiceSpec>) -> Result<ServiceSpec, ApiError> {
    spec.ok_or_else(|| ApiError::Invalid("service spec must be provided".into()))
}

fn apply_spec(mut service: Service, spec: ServiceSpec, now: i64) -> Result<Service, ApiError> {
    let name = spec.name();
    if name != service.name() {
        return Err(ApiError::Unsupported(format!(
            "renaming services is not supported (service {} to {name})",
            service.name()
        )));
    }
    if spec.mode_name() != service.mode_name() {
        return Err(ApiError::Unsupported(format!(
            "service mode change is not allowed (service {} is {})",
            service.name(),
            service.mode_name()
        )));
    }
    let stored = (spec.canary.is_some() || service.canary.is_some()).then(|| service.clone());
    let before = service.spec.clone().unwrap_or_default();
    let range = |spec: &ServiceSpec| spec.auto_update.as_ref().map(|policy| policy.semver.clone());
    if range(&spec) != range(&before) {
        service.auto_update_status = None;
    }
    service.previous_spec_version = service.spec_version;
    if task_defining_fields(&spec) != task_defining_fields(&before) {
        service.spec_version = service.version();
    }
    revision::replace_spec(&mut service, spec.clone(), from_nanos(now));
    service.update_status = None;
    if let Some(stored) = &stored {
        canary::update_state(stored, &mut service);
    }
    if service.is_job() {
        rerun_job(&mut service, &before, &spec, now);
    }
    Ok(service)
}

/// Reruns an updated job. A cron job waits for its next run unless the update is forced.
fn rerun_job(service: &mut Service, before: &ServiceSpec, after: &ServiceSpec, now: i64) {
    let force_update = |spec: &ServiceSpec| spec.task.as_ref().map_or(0, |t| t.force_update);
    let is_cron_job = after.schedule.is_some() || before.schedule.is_some();
    if !is_cron_job || force_update(before) != force_update(after) {
        job::start_run(service, now, "");
    }
    if after.schedule != before.schedule {
        service.job_status.get_or_insert_default().next_run_at = None;
    }
}

/// Rolls back to revision `revision_number`. If it is 0, swaps the current and previous specs, so a second rollback
/// undoes the first.
fn roll_back(
    context: &ControlContext,
    tx: &Transaction,
    mut service: Service,
    revision_number: u64,
    now: i64,
) -> Result<Service, ApiError> {
    let conflict =
        |reason: String| ApiError::Conflict(format!("service {} {reason}", service.name()));
    let target = match revision_number {
        0 => service.previous_spec.clone().ok_or_else(|| "does not have a previous spec".into()),
        _ => revision::restore_spec(&service, revision_number),
    };
    // Secrets or networks referenced by the target spec may have been removed.
    let target = prepare_spec(context, tx.view(), Some(&service), target.map_err(conflict)?)?;
    service.previous_spec_version = service.spec_version;
    service.spec_version = service.version();
    // Dependencies were met when this spec ran before.
    service.dependencies_met_version = Some(service.spec_version);
    service.canary = None;
    revision::roll_back_spec(&mut service, target, from_nanos(now));
    if service.is_job() {
        if service.schedule().is_none() {
            job::start_run(&mut service, now, "");
        }
        service.job_status.get_or_insert_default().next_run_at = None;
        return Ok(service);
    }
    let to =
        if revision_number > 0 { format!(" to version {revision_number}") } else { String::new() };
    let message = format!("manually requested rollback{to}");
    service.update_status = Some(UpdateStatus {
        state: UpdateState::RollbackStarted.into(),
        started_at: Some(from_nanos(now)),
        completed_at: None,
        reason: message.clone(),
        message,
        started_index: tx.view().version(),
    });
    Ok(service)
}

/// Returns the parts of a spec that require replacing tasks when changed.
fn task_defining_fields(spec: &ServiceSpec) -> Option<(TaskSpec, Option<EndpointSpec>)> {
    let spec = canonical::without_empty_sections(spec.clone());
    Some((spec.task?, spec.endpoint))
}
