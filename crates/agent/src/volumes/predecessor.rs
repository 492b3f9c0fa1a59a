//! Delays a task until its predecessors have released its volumes. Normally the managers start a
//! task only after its predecessor has stopped, but not after a node was down, or after a service
//! was removed and created again, possibly under another name.

use swarm_api::{Task, TaskState};
use swarm_engine::{ContainerState, WaitCondition};

use super::context::Context;
use crate::task_label::task_id_of;

/// Waits until the predecessors of `task` have exited. `on_wait` receives a status message.
pub async fn wait(context: &Context, task: &Task, mut on_wait: impl FnMut(String)) {
    for binding in &task.volumes {
        for container in stopping_users(context, task, &binding.name) {
            // The wait fails only if the container was removed.
            if let Ok(exit) = context.engine.wait_for(&container.id, WaitCondition::NotRunning) {
                on_wait(format!(
                    "waiting for volume {}: task {} is stopping",
                    binding.name, container.name
                ));
                exit.await;
            }
        }
    }
}

/// Returns the running containers that mount the volume and should no longer run, if they belong to
/// the task's service or are being removed. Returns none if the replicas share the volume.
fn stopping_users(context: &Context, task: &Task, volume: &str) -> Vec<ContainerState> {
    let prefix = format!("{}.", task.service_name());
    let mut stopping = stopping_containers(context, volume);
    stopping
        .retain(|container| container.name.starts_with(&prefix) || is_removed(context, container));

    let running = context.engine.running_containers_using(volume);
    let running: Vec<&str> = running.iter().map(|container| container.name.as_str()).collect();
    let names: Vec<&str> = stopping.iter().map(|container| container.name.as_str()).collect();
    if is_shared_with_other_slot(&prefix, &task.slot_name(), &running, &names) {
        return Vec::new();
    }
    stopping
}

/// Returns whether the task of a container is being removed, as it is with its service. The update
/// of another service that shares the volume must not delay a start.
fn is_removed(context: &Context, container: &ContainerState) -> bool {
    let Some(assignments) = context.live_assignments() else { return false };
    let task = task_id_of(container).and_then(|id| assignments.tasks.get(id));
    task.is_none_or(|task| task.desired_state() == TaskState::Remove)
}

/// Returns whether another replica of the service uses the volume and keeps running. The replicas
/// then share the volume, and a wait would protect nothing. The arguments are container names, or
/// their beginnings, such as `web.` and `web.1`.
fn is_shared_with_other_slot(
    service: &str,
    slot: &str,
    running: &[&str],
    stopping: &[&str],
) -> bool {
    let slot = format!("{slot}.");
    let mut staying = running.iter().filter(|name| !stopping.contains(name));
    staying.any(|name| name.starts_with(service) && !name.starts_with(&slot))
}

/// Returns the running task containers of any service that mount the volume and should no longer
/// run.
pub fn stopping_containers(context: &Context, volume: &str) -> Vec<ContainerState> {
    let Some(assignments) = context.live_assignments() else { return Vec::new() };
    let mut users = context.engine.running_containers_using(volume);
    users.retain(|container| {
        let task_id = task_id_of(container);
        task_id.is_some_and(|id| assignments.tasks.get(id).is_none_or(|task| !task.should_run()))
    });
    users
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_is_shared_only_if_another_replica_keeps_running() {
        for (running, expected) in [
            (&["web.1.old"][..], false),
            (&["web.1.old", "backup.1.a"], false),
            (&["web.1.old", "web.2.old"], false),
            (&["web.1.old", "web.1.new", "web.2.old"], true),
        ] {
            let is_shared = is_shared_with_other_slot("web.", "web.2", running, &["web.1.old"]);
            assert_eq!(is_shared, expected, "{running:?}");
        }
    }
}
