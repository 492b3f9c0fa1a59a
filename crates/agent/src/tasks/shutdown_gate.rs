//! Tells the task actors when to stop for a host shutdown.

use std::collections::BTreeSet;

use tokio::sync::watch;

/// Container label that lists the services that a task depends on, separated by commas.
pub(crate) const DEPENDS_ON_LABEL: &str = "com.docker.swarm.service.depends_on";

/// Shared state of a host shutdown. Once it has begun, contains the IDs of the tasks that must not stop yet.
#[derive(Clone, Debug, Default)]
pub struct ShutdownGate(watch::Sender<Option<BTreeSet<String>>>);

impl ShutdownGate {
    /// Begins the shutdown. All tasks stop, except that each task in `held` runs until it is released.
    pub fn begin(&self, held: BTreeSet<String>) {
        self.0.send_replace(Some(held));
    }

    /// Lets a held task stop.
    pub fn release(&self, task_id: &str) {
        self.0.send_if_modified(|held| held.as_mut().is_some_and(|held| held.remove(task_id)));
    }

    /// Returns whether the host is shutting down.
    pub fn has_begun(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Returns whether the task must stop now.
    pub fn is_released(&self, task_id: &str) -> bool {
        is_released(self.0.borrow().as_ref(), task_id)
    }

    /// Waits until the task must stop.
    pub async fn wait_released(&self, task_id: &str) {
        // The channel cannot close, because `self` is a sender.
        let _ = self.0.subscribe().wait_for(|held| is_released(held.as_ref(), task_id)).await;
    }
}

fn is_released(held: Option<&BTreeSet<String>>, task_id: &str) -> bool {
    held.is_some_and(|held| !held.contains(task_id))
}
