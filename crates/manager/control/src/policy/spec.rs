//! Classifies an update of a service, and adds the settings that a policy imposes to its spec.

use swarm_access::error::ApiError;
use swarm_api::container::userns;
use swarm_api::service_spec::Mode;
use swarm_api::*;
use swarm_raft_store::{Transaction, View};

use crate::operator::ownership::members;

/// Returns whether a write leaves the definition of a service unchanged, apart from scaling and
/// restarting it.
pub fn keeps_definition(before: &Service, after: &Service) -> bool {
    let Some((old_spec, new_spec)) = before.spec.as_ref().zip(after.spec.as_ref()) else {
        return false;
    };
    before.registry_auth == after.registry_auth
        && (old_spec == new_spec || only_scales_or_restarts(old_spec, new_spec))
}

/// Returns whether an update only scales or restarts the service. These are the only changes that
/// an operator may apply in a stack with host access; all other fields must be equal.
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
fn changes_tasks(before: Option<&ServiceSpec>, after: &ServiceSpec) -> bool {
    let Some(before) = before else { return true };
    task_without_force_update(before) != task_without_force_update(after)
}

fn task_without_force_update(spec: &ServiceSpec) -> Option<TaskSpec> {
    let task = spec.task.clone()?;
    Some(TaskSpec { force_update: 0, ..task })
}

/// Adds the constraints and the runtime of the stack's policy to a spec that is about to be stored,
/// and gives the tasks of a restricted stack a private user namespace, unless an external runtime
/// confines them instead. `before` is the stored spec.
pub fn impose_policy(view: &View, before: Option<&ServiceSpec>, spec: &mut ServiceSpec) {
    let stack = stack::namespace(spec.annotations.as_ref());
    let Some(policy) = super::effective(view, stack) else { return };
    if let Some(task) = &mut spec.task {
        add_constraints(task, &policy.constraints);
        if let Some(container) = task.container.as_mut().filter(|c| c.runtime.is_empty()) {
            container.runtime.clone_from(&policy.runtime);
        }
    }

    // A service that is older than the policy is not restarted only for its user namespace.
    if policy.has_host_access() || !changes_tasks(before, spec) {
        return;
    }

    // A spec that needs the host's user namespace is left unchanged, and is denied as host access.
    if let Some(task) = &mut spec.task
        && userns::private_userns_conflict(task).is_none()
        && let Some(container) = &mut task.container
        && container.userns() != Userns::Host
    {
        container.set_userns(Userns::Private);
    }
}

fn add_constraints(task: &mut TaskSpec, constraints: &[String]) {
    for constraint in constraints {
        let existing = &mut task.placement.get_or_insert_default().constraints;
        if !existing.contains(constraint) {
            existing.push(constraint.clone());
        }
    }
}

/// Adds `constraints` to the services of `stack`. The orchestrator evicts the tasks on nodes that
/// violate them. A rolling update would not do, because operators control its pace.
pub(super) fn constrain_existing_services(
    tx: &mut Transaction,
    stack: &str,
    constraints: &[String],
) -> Result<(), ApiError> {
    let view = tx.view().clone();
    for stored in members::<Service>(&view, stack) {
        // An automatic rollback must not remove them.
        let mut service = stored.clone();
        let specs = service.spec.iter_mut().chain(&mut service.previous_spec);
        for task in specs.filter_map(|spec| spec.task.as_mut()) {
            add_constraints(task, constraints);
        }
        if service != *stored {
            tx.update(service)?;
        }
    }
    Ok(())
}
