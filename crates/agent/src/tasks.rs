//! Task execution. Each task has an actor that drives its container through its lifecycle and
//! reports the status.

pub mod container;
pub mod controller;
pub(crate) mod lease;
pub mod limit;
pub mod reboot;
pub mod shutdown_gate;
pub mod status_queue;
pub mod step;
pub mod store;
pub mod task;
pub mod worker;

use swarm_api::id::Id;
use swarm_api::{TASK_LABEL, Task};
use swarm_engine::ContainerState;

/// Returns the task that a container runs, or `None` if it is not a task's container.
pub fn task_id_of(container: &ContainerState) -> Option<&Id<Task>> {
    let label = container.task_labels()?.get(TASK_LABEL)?;
    Some(Id::new(label))
}
