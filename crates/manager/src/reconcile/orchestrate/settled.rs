//! Services at rest: one task in each slot, which is to stay as and where it is. No step of a pass would decide anything about
//! them, and seeing that costs a fraction of the steps. Most services are so most of the time.
//!
//! Tasks that only come further (prepared, started, running) leave a service at rest: a million that start at once are not
//! looked at again with each of their reports. See `runner`.

use swarm_api::{Service, Task, TaskState};

use super::depends_on;
use crate::reconcile::pass::Pass;
use crate::reconcile::slot::node_condition::NodeCondition;
use crate::reconcile::slot::replicas;
use crate::reconcile::slot::up_to_date::matches_spec;

/// Whether nothing is to be decided about the service, and nothing will be until something but progress is heard of it. Its
/// tasks may still wait for a node.
pub(crate) fn is_settled(pass: &Pass<'_>, service: &Service) -> bool {
    if service.is_updating()
        || service.is_global()
        || service.is_job()
        || depends_on::is_blocked(service)
    {
        return false;
    }
    let mut slots = Vec::new();
    for task in pass.tasks_of_service(&service.id) {
        if !is_stable(pass, service, task) {
            return false;
        }
        slots.push(task.slot);
    }
    let count = slots.len();
    slots.sort_unstable();
    slots.dedup();
    slots.len() == count && count as u64 == replicas(service)
}

/// The task is to run, of the service's present spec, and its node is there for it.
fn is_stable(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    task.desired_state() == TaskState::Running
        && !task.is_terminal()
        && task.spec_version == service.spec_version
        && NodeCondition::for_task(pass, task) == NodeCondition::Healthy
        && matches_spec(pass, service, task)
}

/// Whether the task has only come further on its way to run.
pub(crate) fn is_progress(old: &Task, new: &Task) -> bool {
    old.is_on_node() && new.is_on_node() && eq_ignoring_status(old, new)
}

/// Whether nothing differs but what its node reports. Names every field: a new one is not to be forgotten here.
fn eq_ignoring_status(old: &Task, new: &Task) -> bool {
    let Task {
        status: _,
        start_after: _,
        running_since: _,
        meta: _,
        id,
        spec,
        spec_version,
        service_id,
        slot,
        node_id,
        service_annotations,
        desired_state,
        networks,
        endpoint,
        job_iteration,
        restart_count,
        consecutive_failures,
        assigned_generic_resources,
        eviction_reason,
        stop_first_reason,
        userns,
        docker_socket,
        dns_scoped,
        image_access,
    } = new;
    *id == old.id
        && *desired_state == old.desired_state
        && *node_id == old.node_id
        && *service_id == old.service_id
        && (*spec_version, *slot, *job_iteration) == (old.spec_version, old.slot, old.job_iteration)
        && (*restart_count, *consecutive_failures) == (old.restart_count, old.consecutive_failures)
        && *eviction_reason == old.eviction_reason
        && *image_access == old.image_access
        && *stop_first_reason == old.stop_first_reason
        && (*userns, *docker_socket) == (old.userns, old.docker_socket)
        && *dns_scoped == old.dns_scoped
        && *networks == old.networks
        && *endpoint == old.endpoint
        && *assigned_generic_resources == old.assigned_generic_resources
        && *service_annotations == old.service_annotations
        && *spec == old.spec
}
