//! The change of a stored service that gets a new spec.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_orchestrator::{job, revision};
use swarm_raft_store::View;
use swarm_rpc::prelude::*;

use super::{canary, canonical, rollback};

/// Returns `service` with a new spec. Fails if the spec changes the name or the mode.
pub(super) fn apply_spec(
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

    let keeps_target = rollback::target::is_kept(view, &service, &spec, now);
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
pub(super) fn start_job_run(service: &mut Service, now: UnixTime) {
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

/// Returns the parts of a spec that require replacing tasks when changed.
fn task_defining_fields(spec: &ServiceSpec) -> Option<(TaskSpec, Option<EndpointSpec>)> {
    let spec = canonical::without_empty_sections(spec.clone());
    Some((spec.task?, spec.endpoint))
}
