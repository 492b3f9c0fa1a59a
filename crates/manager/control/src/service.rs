//! Service handlers: create, update, roll back and remove. The orchestrator manages the tasks.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::id::IdBuf;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_orchestrator::{job, revision};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;

use self::image_access::SpecSource;
use crate::context::{ControlContext, stored_cluster};
use crate::operator::{check_readable, restricted_client};
use crate::page::Page;
use crate::policy::spec::{impose_policy, only_scales_or_restarts};
use crate::stack::replaced::Successors;
use crate::status::{outcome, task_counts};
use crate::{filter, redact};

pub(crate) mod addresses;
mod admission;
pub mod auto_update;
pub(crate) mod batch;
pub mod canary;
pub(crate) mod canonical;
pub mod causes;
pub mod declarative;
pub mod image_access;
mod lookups;
mod mount_warnings;
mod network_policy;
pub mod one_off;
pub mod ports;
pub mod problems;
pub(crate) mod protection;
pub mod remedy;
mod resolve;
mod rollback_target;
mod rpc;
mod secret_variables;
pub mod symptoms;
pub mod task_checks;
mod validate;
pub(crate) mod warnings;

/// Number of tasks above which `get` omits the outcome. Computing it reads all of them, and most
/// callers need only the spec.
const MAX_TASKS_FOR_OUTCOME: u64 = 10_000;

/// Creates one service; see [`batch_update`].
pub async fn create(
    context: &ControlContext,
    request: CreateServiceRequest,
) -> Result<CreateServiceResponse, ApiError> {
    let request = BatchUpdateServicesRequest { creations: vec![request], ..Default::default() };
    let BatchUpdateServicesResponse { mut services, warnings } =
        batch_update(context, request).await?;
    Ok(CreateServiceResponse { service: services.pop(), warnings })
}

/// Applies several service changes in one transaction. Conflicts are checked after all changes, so
/// two services can swap ports.
pub async fn batch_update(
    context: &ControlContext,
    request: BatchUpdateServicesRequest,
) -> Result<BatchUpdateServicesResponse, ApiError> {
    let BatchUpdateServicesRequest { removals, creations, updates } = request;
    batch::check_count(context.client.as_ref(), removals.len() + creations.len() + updates.len())?;

    // Validation that does not need the store runs before the transaction.
    let mut new_services = Vec::new();
    for (index, request) in creations.into_iter().enumerate() {
        new_services.push(new_service(context.nth_new_id(index), request)?);
    }
    let updates: Vec<ServiceUpdate> =
        updates.into_iter().map(ServiceUpdate::from_request).collect::<Result<_, _>>()?;

    let has_rollback = updates.iter().any(|update| update.spec.is_none());
    let context = if has_rollback { &context.for_rollback() } else { context };

    let now = context.clock.now();
    let written = context
        .write_idempotent(|tx| {
            let before = tx.view().clone();
            for request in &removals {
                remove_one(tx, &request.service)?;
            }

            let mut ids = Vec::new();
            let mut limiter = batch::BatchLimiter::new(context.client.as_ref());
            for service in &new_services {
                create_one(context, tx, service.clone(), now)?;
                limiter.add(tx.view(), service.id())?;
                ids.push(service.id().to_owned());
            }
            for update in &updates {
                let id = update.execute(context, tx, now)?;
                limiter.add(tx.view(), &id)?;
                ids.push(id);
            }

            for id in &ids {
                ports::check_conflicts(&before, tx.view(), id)?;
            }
            for id in &ids {
                addresses::check(&before, tx.view(), id)?;
            }
            Ok((ids, before, tx.view().clone()))
        })
        .await?;

    // If an earlier attempt of this request has committed the change, the transaction did not run,
    // and the services are found by the references in the request.
    let references: Vec<String> = match &written {
        Some((ids, ..)) => ids.iter().cloned().map(String::from).collect(),
        None => {
            let created = new_services.iter().map(|service| service.id.clone());
            let updated = updates.iter().map(|update| update.request.service_id.clone());
            created.chain(updated).collect()
        }
    };

    let view = context.store.view();
    let (before, after) =
        written.as_ref().map_or((&view, &view), |(_, before, after)| (before, after));
    let mut services = Vec::new();
    for reference in &references {
        // The caller waits for the revision in the response, so that must not be a later one.
        let written = after.resolve::<Service>(reference)?;
        let stored = view.get::<Service>(written.id());
        let own = stored.filter(|stored| stored.revision_number() == written.revision_number());
        services.push(own.unwrap_or(written).clone());
    }

    let warnings = warning::lines(&warnings::for_change(context, before, after, &services));
    let services = services.into_iter().map(redact::service).collect();
    Ok(BatchUpdateServicesResponse { services, warnings })
}

/// Builds a new service, running the validation that does not require the store.
fn new_service(id: String, request: CreateServiceRequest) -> Result<Service, ApiError> {
    validate::registry_auth(request.registry_auth.as_ref())?;
    validate::submitted_values(&request.submitted_values)?;
    Ok(Service {
        id,
        spec: Some(validate::service(require_spec(request.spec)?, request.allow_unrunnable)?),
        submitted_values: request.submitted_values,
        registry_auth: request.registry_auth,
        ..Service::default()
    })
}

/// Converts a requested spec to its stored form: resolves names to IDs and applies the settings
/// that the stack's policy imposes. `stored` is the service being updated.
fn prepare_spec(
    context: &ControlContext,
    view: &View,
    stored: Option<&Service>,
    spec: ServiceSpec,
) -> Result<ServiceSpec, ApiError> {
    // An operator may not submit a spec that nodes would reject, because the checks of permissions and
    // ownership assume a well-formed spec.
    if restricted_client(context.client.as_ref()).is_some() {
        validate::runnable(&spec)?;
    }

    let mut spec = resolve::service(view, spec)?;
    let before = stored.and_then(|service| service.spec.as_ref());

    // Scaling needs no access to the secrets, which an operator lacks in a stack with host access.
    let is_scaling = before.is_some_and(|before| only_scales_or_restarts(before, &spec));
    resolve::check_variables(context.client.as_ref().filter(|_| !is_scaling), view, &spec)?;
    secret_variables::check(view, &spec)?;

    // Once the images have been verified, their tags are replaced with the verified digests.
    if context.admission().has_evidence() && admission::is_required(stored, &spec) {
        context.admission().pin(&mut spec);
    }

    impose_policy(view, before, &mut spec);
    Ok(spec)
}

fn create_one(
    context: &ControlContext,
    tx: &mut Transaction,
    mut service: Service,
    now: UnixTime,
) -> Result<(), ApiError> {
    let stored = None;
    let requested = service.spec.take().unwrap_or_default();
    service.spec = Some(prepare_spec(context, tx.view(), stored, requested)?);
    service.author.clone_from(&context.user);
    service.has_safe_defaults = true;

    image_access::update_records(context, tx.view(), &mut service, SpecSource::Request)?;

    if service.is_job() && service.schedule().is_none() {
        start_job_run(&mut service, now);
    }

    check_service(context, tx.view(), &mut service)?;
    Ok(tx.create(service)?)
}

/// Lists the matching services with their task counts and, on request, their statuses.
pub async fn list(
    context: &ControlContext,
    request: ListServicesRequest,
) -> Result<ListServicesResponse, ApiError> {
    let filter = filter::compile(request.filters.as_ref())?;
    let modes: BTreeSet<&str> = request.modes.iter().map(String::as_str).collect();
    let page = Page::start(context, request.cursor.as_deref()).await?;
    let view = page.view();

    // A deployment lists the services of its stack, and must not read those of all others.
    let labels = request.filters.as_ref().map(|filters| &filters.labels);
    let stack = labels.and_then(|labels| labels.get(swarm_api::stack::NAMESPACE_LABEL));
    let candidates: Box<dyn Iterator<Item = &Service>> = match stack {
        // A label without a value matches every stack.
        Some(stack) if !stack.is_empty() => {
            Box::new(page.remaining_of(view.by_stack::<Service>(stack)))
        }
        _ => Box::new(page.remaining::<Service>()),
    };
    let matching = candidates.filter(|service| {
        filter.matches(*service, &[service.name()])
            && (modes.is_empty() || modes.contains(service.mode_name()))
    });
    let (services, info) = page.fill(matching.map(|service| list_entry(service, &request)));

    let mut response = ListServicesResponse { page: info, ..ListServicesResponse::default() };
    for service in services.iter().filter_map(|listed| view.get::<Service>(listed.id())) {
        response.counts.insert(service.id.clone(), task_counts(view, service));
        if request.include_status {
            response.statuses.insert(service.id.clone(), context.statuses.get(view, service));
        }
    }
    response.services = services;
    Ok(response)
}

/// Copies the parts of a service that `request` asks for.
fn list_entry(service: &Service, request: &ListServicesRequest) -> Service {
    if request.versions_only {
        Service { id: service.id.clone(), meta: service.meta, ..Service::default() }
    } else if request.omit_history {
        without_history(service)
    } else {
        redact::service(service.clone())
    }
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
        submitted_values: service.submitted_values.clone(),
        previous_submitted_values: service.previous_submitted_values.clone(),
        endpoint: service.endpoint.clone(),
        update_status: service.update_status.clone(),
        canary: service.canary.clone(),
        history: Vec::new(),
        author: service.author.clone(),
        commit: service.commit.clone(),
        job_status: service.job_status.clone(),
        dependencies_met_version: service.dependencies_met_version,
        dependents_restarted_version: service.dependents_restarted_version,
        dependency_restart_version: service.dependency_restart_version,
        scale_events: service.scale_events.clone(),
        registry_auth: None,
        restrictions: service.restrictions.clone(),
        auth_repositories: service.auth_repositories.clone(),
        image_access: service.image_access.clone(),
        image_evidence: service.image_evidence.clone(),
        auto_update_status: service.auto_update_status.clone(),
        label_routes: service.label_routes.clone(),
        auth_target: service.auth_target,
        has_safe_defaults: service.has_safe_defaults,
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
    let is_small = view.task_summary(service.id()).total <= MAX_TASKS_FOR_OUTCOME;
    let outcome = is_small.then(|| outcome::of_version(&view, service, context.clock.now()));
    Ok(GetServiceResponse { service: Some(redact::service(service.clone())), counts, outcome })
}

/// Updates or rolls back one service; see [`batch_update`].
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
        validate::submitted_values(&request.submitted_values)?;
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

        // An operator may scale a service whose values it cannot read, provided that nothing else
        // changes. The result of that comparison would confirm a guessed password.
        if let Err(denial) = check_readable(context.client.as_ref(), stored)
            && !swarm_spec::redact::values::is_redacted(&spec)
        {
            return Err(denial);
        }

        if !self.request.explicit_replicas {
            spec.wake_if_needed(stored);
        }
        prepare_spec(context, view, Some(stored), spec).map(Some)
    }

    /// Returns whether the service already matches the update. Rewriting the spec of a paused
    /// update resumes it, so that is not a no-op.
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
        now: UnixTime,
    ) -> Result<IdBuf<Service>, ApiError> {
        let mut stored = tx.view().resolve::<Service>(&self.request.service_id)?.clone();
        let id = stored.id().to_owned();
        let new_auth = &self.request.registry_auth;
        stored.has_safe_defaults = stored.adopts_safe_defaults();

        let mut changed = match self.desired_spec(context, tx.view(), &stored)? {
            // New credentials with an unchanged spec do not replace tasks or create a revision.
            Some(spec) if new_auth.is_some() && stored.spec.as_ref() == Some(&spec) => {
                // Resume a paused update, which may have failed because of missing credentials.
                if stored.is_update_paused() {
                    stored.update_status = None;
                }
                stored
            }
            Some(spec) => apply_spec(tx.view(), stored, spec, now)?,
            None => roll_back(context, tx, stored, self.request.rollback_to, now)?,
        };

        if !self.request.submitted_values.is_empty() {
            changed.submitted_values.clone_from(&self.request.submitted_values);
        }

        // Updating the records removes the stored credentials if an operator switches to another
        // repository, so the new credentials are set afterwards.
        let source = if self.spec.is_none() { SpecSource::Rollback } else { SpecSource::Request };
        image_access::update_records(context, tx.view(), &mut changed, source)?;
        if new_auth.is_some() {
            changed.registry_auth.clone_from(new_auth);
            changed.auth_repositories.clear();
        }
        image_access::limit_credentials(tx.view(), &mut changed);

        let before = tx.view().get::<Service>(&id);
        if let Some(before) = before
            && revision::current_number(before) != revision::current_number(&changed)
        {
            let outcome = outcome::of_version(tx.view(), before, now).replaced(now);
            revision::record_outcome(&mut changed, before, outcome);
            changed.author.clone_from(&context.user);
        }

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
    check_host_access(view, service)?;

    for check in context.write_checks.iter() {
        check.check_service(view, service)?;
    }
    admission::check(context.admission(), view, service)
}

/// Rejects host access if the cluster forbids it.
fn check_host_access(view: &View, service: &Service) -> Result<(), ApiError> {
    let requested = service.container().map(ContainerSpec::host_access_options).unwrap_or_default();
    let is_forbidden = stored_cluster(view)?.spec.as_ref().is_some_and(|s| s.forbid_host_access);
    if requested.is_empty() || !is_forbidden {
        return Ok(());
    }

    let name = service.spec_name();
    let requested = requested.join(", ");
    Err(ApiError::Invalid(format!(
        "service {name}: {requested}: \
         not allowed in this cluster (see 'cluster update --allow-privileged')"
    )))
}

/// Removes a service. The orchestrator then removes its tasks.
pub async fn remove(
    context: &ControlContext,
    request: RemoveServiceRequest,
) -> Result<RemoveServiceResponse, ApiError> {
    context.write_idempotent(|tx| remove_one(tx, &request.service)).await?;
    Ok(RemoveServiceResponse {})
}

/// Removes a service within a transaction.
pub fn remove_one(tx: &mut Transaction, reference: &str) -> Result<(), ApiError> {
    let id = tx.view().resolve::<Service>(reference)?.id().to_owned();
    Ok(tx.remove::<Service>(&id)?)
}

fn require_spec(spec: Option<ServiceSpec>) -> Result<ServiceSpec, ApiError> {
    spec.ok_or_else(|| ApiError::Invalid("service spec must be provided".into()))
}

/// Returns `service` with a new spec. Fails if the spec changes the name or the mode.
fn apply_spec(
    view: &View,
    mut service: Service,
    mut spec: ServiceSpec,
    now: UnixTime,
) -> Result<Service, ApiError> {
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

    // Copying a service is expensive, and only a canary release needs its whole earlier state.
    let has_canary = spec.canary.is_some() || service.canary.is_some();
    let old_service = if has_canary { Some(service.clone()) } else { None };
    let old_spec = service.spec.clone().unwrap_or_default();

    if auto_update_semver_range(&spec) != auto_update_semver_range(&old_spec) {
        service.auto_update_status = None;
    }

    let keeps_target = rollback_target::is_kept(view, &service, &spec, now);
    let last_working = service.previous_spec.take();
    let last_working_version = service.previous_spec_version;
    let last_working_values = std::mem::take(&mut service.previous_submitted_values);

    // A new spec version makes the orchestrator replace the tasks. Other changes, such as scaling,
    // keep the version.
    service.previous_spec_version = service.spec_version;
    if task_defining_fields(&spec) != task_defining_fields(&old_spec) {
        service.spec_version = service.version();
        // Only a task can show that the new version works. The autoscaler stops it again.
        if service.is_sleeping()
            && spec.autoscale.is_some()
            && let Some(service_spec::Mode::Replicated(mode)) = &mut spec.mode
        {
            mode.replicas = mode.replicas.max(1);
        }
    }
    revision::replace_spec(&mut service, spec.clone(), now.into());
    if keeps_target {
        service.previous_spec = last_working;
        service.previous_spec_version = last_working_version;
        service.previous_submitted_values = last_working_values;
    }
    service.update_status = None;
    if let Some(before) = &old_service {
        canary::update_state(before, &mut service);
    }

    if service.is_job() {
        rerun_job(&mut service, &old_spec, &spec, now);
    }
    Ok(service)
}

fn auto_update_semver_range(spec: &ServiceSpec) -> Option<&str> {
    spec.auto_update.as_ref().map(|policy| policy.semver.as_str())
}

fn force_update_counter(spec: &ServiceSpec) -> u64 {
    spec.task.as_ref().map_or(0, |task| task.force_update)
}

/// Starts a run of a job, without a message about its cause.
fn start_job_run(service: &mut Service, now: UnixTime) {
    let message = "";
    job::start_run(service, now, message);
}

/// Reruns an updated job. A cron job waits for its next run unless the update is forced.
fn rerun_job(service: &mut Service, before: &ServiceSpec, after: &ServiceSpec, now: UnixTime) {
    let is_cron_job = after.schedule.is_some() || before.schedule.is_some();
    if !is_cron_job || force_update_counter(before) != force_update_counter(after) {
        start_job_run(service, now);
    }
    if after.schedule != before.schedule {
        service.job_status.get_or_insert_default().next_run_at = None;
    }
}

/// Rolls back to revision `revision_number`. If it is 0, swaps the current and previous specs; see
/// [`rollback_target`].
fn roll_back(
    context: &ControlContext,
    tx: &Transaction,
    mut service: Service,
    revision_number: u64,
    now: UnixTime,
) -> Result<Service, ApiError> {
    let name = service.name();
    let target = match revision_number {
        0 => rollback_target::find(&service)?.clone(),
        _ => revision::restore_spec(&service, revision_number)
            .map_err(|reason| ApiError::Conflict(format!("service {name} {reason}")))?,
    };

    let target = without_losses(tx.view(), &service, target)?;

    // Secrets or networks referenced by the target spec may have been removed.
    let target = prepare_spec(context, tx.view(), Some(&service), target)?;

    service.previous_spec_version = service.spec_version;
    service.spec_version = service.version();
    // The tasks do not wait for dependencies, which were met when this spec ran before.
    service.dependencies_met_version = Some(service.spec_version);
    service.canary = None;
    revision::roll_back_spec(&mut service, target, now.into());

    if service.is_job() {
        if service.schedule().is_none() {
            start_job_run(&mut service, now);
        }
        service.job_status.get_or_insert_default().next_run_at = None;
        return Ok(service);
    }

    let target_note =
        if revision_number > 0 { format!(" to revision {revision_number}") } else { String::new() };
    let message = format!("manually requested rollback{target_note}");
    service.update_status = Some(UpdateStatus {
        state: UpdateState::RollbackStarted.into(),
        started_at: Some(now.into()),
        completed_at: None,
        reason: message.clone(),
        message,
        started_index: tx.view().version(),
        requests: None,
        resumes_when_ready: false,
    });
    Ok(service)
}

/// Returns the `target` of a rollback with the secrets that have replaced its own, and with the
/// protection of its volumes. Fails if the rollback would then have no effect.
fn without_losses(
    view: &View,
    service: &Service,
    target: ServiceSpec,
) -> Result<ServiceSpec, ApiError> {
    if protection::undoes_update(service, &target)
        && service.previous_spec.as_ref() == Some(&target)
    {
        return Ok(target);
    }

    let mut kept = target.clone();
    let mut successors = Successors::new(view, service.spec.iter());
    successors.apply(&mut kept)?;
    protection::keep(service, &mut kept);
    if kept == target || service.spec.as_ref() != Some(&kept) {
        return Ok(kept);
    }

    let reason = match successors.names.first() {
        Some(secret) => format!(
            "the replaced data of secret {secret}: to return to that, run 'swarmctl secret update \
             {secret} FILE', or 'swarmctl stack rollback' with --restore-secrets"
        ),
        None => "the protection of a volume, which a rollback keeps: update the service instead"
            .to_owned(),
    };
    Err(ApiError::Conflict(format!(
        "service {}: that revision differs only in {reason}",
        service.name()
    )))
}

/// Returns the parts of a spec that require replacing tasks when changed.
fn task_defining_fields(spec: &ServiceSpec) -> Option<(TaskSpec, Option<EndpointSpec>)> {
    let spec = canonical::without_empty_sections(spec.clone());
    Some((spec.task?, spec.endpoint))
}
