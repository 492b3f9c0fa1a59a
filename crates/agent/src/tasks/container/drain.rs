//! Stops a running task without failing its requests; see "Stopping a task" in
//! `docs/design/networking.md`. A step that times out does not skip the later ones.

use std::time::Duration;

use swarm_api::Task;
use swarm_api::service::defaults::STOP_GRACE_PERIOD;
use swarm_engine::ContainerState;
use tokio::time::sleep;

use super::ContainerController;
use crate::networks::drain::DRAIN_TIMEOUT;
use crate::networks::requests::wait_until_served;
use crate::tasks::controller::StepError;

/// Time for which a server keeps running after its removal from load balancing, so that it receives
/// the packets that were already on their way.
const DELIVERY_DELAY: Duration = Duration::from_secs(1);
/// Time for which a replaced task keeps serving if the quorum is lost before its removal from load
/// balancing is confirmed. It must stay well below the minute that the orchestrator allows beyond
/// the grace period before it starts the replacement anyway.
const MAX_DRAIN_WITHOUT_LEADER: Duration = Duration::from_secs(30);

impl ContainerController {
    /// Waits until no new connections arrive and the earlier requests are served, and then stops
    /// the container.
    pub(super) async fn drain_and_stop(&self, container: &ContainerState) -> Result<(), StepError> {
        let networks = self.networks();
        if networks.is_empty() {
            return self.stop(container).await;
        }

        let node = &self.node;
        let grace = container.spec().stop_grace.unwrap_or(STOP_GRACE_PERIOD);
        let task = Task { networks, ..self.task.clone() };
        let removed = node.drain.wait(&task, self.drain_limit(), grace).await;
        if !self.observed_open_ports().is_empty() {
            sleep(DELIVERY_DELAY).await;
        }

        let served =
            wait_until_served(&node.networks, &node.engine, task.id(), &container.id, grace).await;
        if let Err(error) = removed.and(served) {
            tracing::info!(task = %task.id, %error, "timed out draining the task");
            *self.drain_error.lock() = Some(error);
        }
        self.stop(container).await
    }

    /// Returns how long the stop may wait for a leader. A stop that the node itself has started
    /// cannot wait long, and neither can a singleton, which is killed when its lease expires.
    fn drain_limit(&self) -> Duration {
        let assignments = self.node.assignments.borrow().clone().unwrap_or_default();
        let assigned = assignments.tasks.get(self.task.id());
        let is_stopped_by_managers = assigned.is_some_and(|task| !task.should_run());
        let is_singleton = self.task.spec.as_ref().is_some_and(|spec| spec.singleton);

        if is_stopped_by_managers && !is_singleton {
            MAX_DRAIN_WITHOUT_LEADER
        } else {
            DRAIN_TIMEOUT
        }
    }
}
