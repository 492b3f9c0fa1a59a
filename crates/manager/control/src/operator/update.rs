//! Classifies an update of a service, and applies the settings that operators' services must have.

use swarm_access::error::ApiError;
use swarm_api::service_spec::Mode;
use swarm_api::*;
use swarm_spec::grant;

use super::restricted_client;

/// Returns whether an update only scales or restarts the service. These are the only changes that
/// an operator may apply to a service with host access; all other fields must be equal.
pub fn only_scales_or_restarts(before: &ServiceSpec, after: &ServiceSpec) -> bool {
    // Copy the fields that may change into the old spec, and compare the rest.
    let mut permitted_spec = before.clone();
    if let (Some(Mode::Replicated(_)), Some(Mode::Replicated(_))) = (before.mode, after.mode) {
        permitted_spec.mode = after.mode;
        permitted_spec.autoscale = after.autoscale;
    }
    if let (Some(task), Some(requested)) = (&mut permitted_spec.task, &after.task) {
        task.force_update = requested.force_update;
    }
    // This flag only affects where the Docker API reports the networks.
    permitted_spec.legacy_networks = after.legacy_networks;

    permitted_spec == *after
}

/// Returns whether the task template is new or differs in any field other than `force_update`.
pub fn changes_tasks(before: Option<&ServiceSpec>, after: &ServiceSpec) -> bool {
    let Some(before) = before else { return true };
    task_without_force_update(before) != task_without_force_update(after)
}

fn task_without_force_update(spec: &ServiceSpec) -> Option<TaskSpec> {
    let task = spec.task.clone()?;
    Some(TaskSpec { force_update: 0, ..task })
}

/// Enables a private user namespace for tasks defined by an operator. A spec with host access is
/// left unchanged so that the authorization check reports it.
pub fn enforce_private_userns(
    client: Option<&ApiClient>,
    before: Option<&ServiceSpec>,
    spec: &mut ServiceSpec,
) -> Result<(), ApiError> {
    if restricted_client(client).is_none() || !changes_tasks(before, spec) {
        return Ok(());
    }

    let name = spec.name().to_owned();
    let Some(task) = &mut spec.task else { return Ok(()) };
    if grant::first_host_access(task).is_some() {
        return Ok(());
    }

    if let Some(reason) = userns::private_userns_conflict(task) {
        return Err(ApiError::Invalid(format!(
            "service {name}: an operator's service needs a private user namespace: {reason}"
        )));
    }
    if let Some(container) = &mut task.container {
        container.set_userns(Userns::Private);
    }
    Ok(())
}
