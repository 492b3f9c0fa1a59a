//! Stops a running task without failing its requests; see "Stopping a task" in
//! `docs/design/networking.md`. A step that times out does not skip the later ones.

use std::pin::pin;
use std::time::Duration;

use swarm_api::Task;
use swarm_api::service::defaults::STOP_GRACE_PERIOD;
use swarm_engine::ContainerState;
use swarm_overlay_net::SilentPorts;
use tokio::time::sleep;

use super::ContainerController;
use crate::networks::drain::{DRAIN_TIMEOUT, DrainError};
use crate::networks::requests::wait_until_served;
use crate::tasks::controller::StepError;

/// Time for which a server keeps running after its removal from load balancing, so that it receives
/// the packets that were already on their way.
const DELIVERY_DELAY: Duration = Duration::from_secs(1);
/// Time for which the ports are silent after the stop signal, within which a server without a
/// graceful shutdown exits, and before the kill, within which its last requests finish.
const EXIT_MARGIN: Duration = Duration::from_secs(2);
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
        let had_down_peer = self.has_down_peer();
        let removed = node.drain.wait(&task, self.drain_limit(), grace).await;
        if !self.observed_open_ports().is_empty() {
            sleep(DELIVERY_DELAY).await;
        }

        // The managers do not wait for a node that is down. Such a node can return at any moment,
        // and the server's exit would reset a connection that it has just opened.
        let may_be_selected =
            removed == Err(DrainError::Unconfirmed) || had_down_peer || self.has_down_peer();
        let mut silent = None;
        if may_be_selected && self.is_stop_final() {
            // A hook precedes the signal, and may need connections to hand over the server's work.
            let has_hooks = !container.spec().pre_stop.is_empty();
            let ports = if has_hooks { SilentPorts::Closed } else { SilentPorts::All };
            self.silence(ports).await;
            silent = Some(ports);
        }

        let served =
            wait_until_served(&node.networks, &node.engine, task.id(), &container.id, grace).await;
        if let Err(error) = removed.and(served) {
            tracing::info!(task = %task.id, %error, "timed out draining the task");
            *self.drain_error.lock() = Some(error);
        }

        if silent != Some(SilentPorts::All) {
            return self.stop(container).await;
        }

        let mut stopping = pin!(self.stop(container));
        tokio::select! {
            result = &mut stopping => result,
            () = self.reopen_during(grace) => stopping.await,
        }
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

    fn has_down_peer(&self) -> bool {
        let assignments = self.node.assignments.borrow();
        assignments.as_ref().is_some_and(|known| known.peers.values().any(|peer| !peer.ready))
    }

    /// Returns whether the managers have stopped the task. One that stops for a shutdown of the host
    /// continues if that is aborted.
    fn is_stop_final(&self) -> bool {
        let assignments = self.node.assignments.borrow();
        let Some(assignments) = assignments.as_ref() else { return false };
        assignments.tasks.get(self.task.id()).is_none_or(|task| !task.should_run())
    }

    /// Opens the ports between the stop signal and the kill at the end of `grace`, because a server
    /// that outlives the signal may need connections to hand over its work.
    async fn reopen_during(&self, grace: Duration) {
        if grace <= 2 * EXIT_MARGIN {
            return;
        }
        let kill_is_near = sleep(grace - EXIT_MARGIN);

        sleep(EXIT_MARGIN).await;
        self.silence(SilentPorts::Closed).await;

        kill_is_near.await;
        self.silence(SilentPorts::All).await;
    }

    async fn silence(&self, ports: SilentPorts) {
        if let Err(error) = self.node.networks.silence_ports(self.task.id(), ports).await {
            tracing::warn!(task = %self.task.id, %error, "failed to silence the ports");
        }
    }
}
