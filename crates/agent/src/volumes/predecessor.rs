//! Delays a task until the stopping tasks of its service have released its volumes. Normally the
//! managers start a task only after its predecessor has stopped, but not after a node was down, or
//! after a service was removed and created again.

use swarm_api::Task;
use swarm_engine::{ContainerState, WaitCondition};

use super::context::Context;
use crate::tasks::task_id_of;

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

/// Returns the running containers of the task's service that mount the volume and should no longer
/// run. Services are compared by name, because a service that is created again has a new ID.
fn stopping_users(context: &Context, task: &Task, volume: &str) -> Vec<ContainerState> {
    let prefix = format!("{}.", task.service_name());
    let mut users = stopping_containers(context, volume);
    users.retain(|container| container.name.starts_with(&prefix));
    users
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
