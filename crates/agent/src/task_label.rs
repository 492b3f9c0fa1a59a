//! The label that connects a container to its task.

use swarm_api::id::Id;
use swarm_api::{TASK_LABEL, Task};
use swarm_engine::ContainerState;

/// Returns the task that a container runs, or `None` if it is not a task's container.
pub fn task_id_of(container: &ContainerState) -> Option<&Id<Task>> {
    let label = container.task_labels()?.get(TASK_LABEL)?;
    Some(Id::new(label))
}
