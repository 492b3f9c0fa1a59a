//! Fast path for settled services, which have exactly one up-to-date task on a healthy node in each
//! slot. A pass would not change them, and this check is much cheaper than a full pass. Most
//! services are settled most of the time.
//!
//! Normal task progress (prepared, starting, running) leaves a service settled, so a million tasks
//! starting together do not trigger a pass for each status report. See `runner`.

use swarm_api::{Service, Task, TaskState};

use super::depends_on;
use crate::pass::Pass;
use crate::slot::node_condition::NodeCondition;
use crate::slot::replicas;
use crate::slot::up_to_date::matches_spec;

/// Returns whether the service needs no orchestration until a change other than normal task
/// progress. Its tasks may still be waiting to be scheduled.
pub(crate) fn is_settled(pass: &Pass<'_>, service: &Service) -> bool {
    if service.is_updating()
        || service.canary.is_some()
        || service.is_global()
        || service.is_job()
        || depends_on::is_blocked(service)
    {
        return false;
    }

    let check = service.readiness_check();
    let mut slots = Vec::new();
    for task in pass.tasks_of_service(service.id()) {
        if !is_stable(pass, service, task) || task.has_outdated_check(&check) {
            return false;
        }
        slots.push(task.slot);
    }

    let task_count = slots.len();
    slots.sort_unstable();
    slots.dedup();
    let has_one_task_per_slot = slots.len() == task_count;
    has_one_task_per_slot && task_count as u64 == replicas(service)
}

/// Returns whether the task is desired to run, has the current spec and is on a healthy node.
fn is_stable(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    task.desired_state() == TaskState::Running
        && !task.is_terminal()
        && !task.canary
        && !task.is_being_rechecked()
        && task.prefetch_images.is_empty()
        && task.spec_version == service.spec_version
        && NodeCondition::for_task(pass, task) == NodeCondition::Healthy
        && matches_spec(pass, service, task)
}

/// Returns whether the change is only normal progress toward the running state.
pub(crate) fn is_normal_progress(old: &Task, new: &Task) -> bool {
    old.occupies_node()
        && new.occupies_node()
        && awaits_volumes(old) == awaits_volumes(new)
        && !may_change_replica_data(old, new)
        && eq_ignoring_status(old, new)
}

/// Returns whether the task has reported data, or has advanced to a state in which its report counts.
fn may_change_replica_data(old: &Task, new: &Task) -> bool {
    let has_data = new.volumes_with_data().next().is_some()
        || new.volumes.iter().any(|binding| binding.anonymous.is_some())
        || new.data().is_some_and(|data| !data.local_mounts.is_empty());
    has_data && (old.data() != new.data() || old.state() != new.state())
}

fn awaits_volumes(task: &Task) -> bool {
    task.status.as_ref().is_some_and(|status| status.awaiting_volumes)
}

/// Compares all fields except the node-reported status. The destructuring is exhaustive so that new
/// fields cannot be missed.
fn eq_ignoring_status(old: &Task, new: &Task) -> bool {
    let Task {
        status: _,
        start_after: _,
        running_since: _,
        needs_network_policy: _,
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
        scheduled_stop_first,
        userns,
        docker_socket,
        drops_net_raw,
        restricted,
        has_memory_quota,
        force_stop,
        image_access,
        mount_image_access,
        prefetch_images,
        volumes,
        depends_on,
        route_ports,
        readiness,
        earlier_crashes,
        ready_timeout,
        wakeable,
        canary,
    } = new;

    *id == old.id
        && *desired_state == old.desired_state
        && *node_id == old.node_id
        && *service_id == old.service_id
        && *spec_version == old.spec_version
        && *slot == old.slot
        && *job_iteration == old.job_iteration
        && *restart_count == old.restart_count
        && *consecutive_failures == old.consecutive_failures
        && *eviction_reason == old.eviction_reason
        && *image_access == old.image_access
        && *mount_image_access == old.mount_image_access
        && *prefetch_images == old.prefetch_images
        && *stop_first_reason == old.stop_first_reason
        && *scheduled_stop_first == old.scheduled_stop_first
        && *userns == old.userns
        && *docker_socket == old.docker_socket
        && *drops_net_raw == old.drops_net_raw
        && *restricted == old.restricted
        && *has_memory_quota == old.has_memory_quota
        && *force_stop == old.force_stop
        && *volumes == old.volumes
        && *depends_on == old.depends_on
        && *route_ports == old.route_ports
        && *readiness == old.readiness
        && *earlier_crashes == old.earlier_crashes
        && *ready_timeout == old.ready_timeout
        && *wakeable == old.wakeable
        && *canary == old.canary
        && *networks == old.networks
        && *endpoint == old.endpoint
        && *assigned_generic_resources == old.assigned_generic_resources
        && *service_annotations == old.service_annotations
        && *spec == old.spec
}
