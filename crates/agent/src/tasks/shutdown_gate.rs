//! Tells the task actors when to stop for a host shutdown.

use std::collections::BTreeSet;

use swarm_api::Task;
use swarm_api::id::{Id, IdBuf};
use tokio::sync::watch;

/// Container label that lists the services that a task depends on, separated by commas.
pub(crate) const DEPENDS_ON_LABEL: &str = "com.docker.swarm.service.depends_on";

/// Shared state of a host shutdown. Once it has begun, contains the IDs of the tasks that must not
/// stop yet.
#[derive(Clone, Debug, Default)]
pub struct ShutdownGate(watch::Sender<Option<BTreeSet<IdBuf<Task>>>>);

impl ShutdownGate {
    /// Begins the shutdown. All tasks stop, except that each task in `held` runs until it is
    /// released.
    pub fn begin(&self, held: BTreeSet<IdBuf<Task>>) {
        self.0.send_replace(Some(held));
    }

    /// Lets a held task stop.
    pub fn release(&self, task_id: &Id<Task>) {
        self.0.send_if_modified(|held| held.as_mut().is_some_and(|held| held.remove(task_id)));
    }

    /// Returns whether the host is shutting down.
    pub fn has_begun(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Returns whether the task must stop now.
    pub fn is_released(&self, task_id: &Id<Task>) -> bool {
        is_released(self.0.borrow().as_ref(), task_id)
    }

    /// Waits until the task must stop.
    pub async fn wait_released(&self, task_id: &Id<Task>) {
        // The channel cannot close, because `self` is a sender.
        let _ = self.0.subscribe().wait_for(|held| is_released(held.as_ref(), task_id)).await;
    }
}

fn is_released(held: Option<&BTreeSet<IdBuf<Task>>>, task_id: &Id<Task>) -> bool {
    held.is_some_and(|held| !held.contains(task_id))
}
