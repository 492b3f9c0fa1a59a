//! The agent's part of a host shutdown: notifies the managers, stops tasks after removing them from
//! load balancing, and waits for the last standby refreshes. A stop of only the daemon needs just
//! the notification. Every wait for the managers is bounded, because they may be shutting down too.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{LastRefresh, Node, Task};
use swarm_engine::ContainerState;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::assignment::Assignments;
use crate::session_state::SessionState;
use crate::tasks::shutdown_gate::{DEPENDS_ON_LABEL, ShutdownGate};
use crate::tasks::status_queue::StatusQueue;

/// Container label that holds the name of a task's service.
const SERVICE_NAME_LABEL: &str = "com.docker.swarm.service.name";
/// Maximum time to wait for the managers. Long enough to elect and discover a new leader.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for which the last standby refreshes delay a shutdown.
const LAST_REFRESH_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Handle for stopping the node's tasks. Clones share state.
#[derive(Clone)]
pub struct HostShutdown {
    /// Canceled to make the session report the shutdown. This token and `gave_up` serve as flags
    /// that can be awaited: canceling one sets it permanently.
    pub(crate) announced: CancellationToken,
    /// Canceled to make the session report that the daemon stops.
    pub(crate) daemon_stop_announced: CancellationToken,
    pub(crate) gate: ShutdownGate,
    /// Canceled once the managers have failed to respond, so that the timeout applies only once.
    gave_up: CancellationToken,
    session: watch::Receiver<SessionState>,
    assignments: watch::Receiver<Option<Arc<Assignments>>>,
    status_queue: StatusQueue,
}

impl HostShutdown {
    pub(crate) fn new(
        session: watch::Receiver<SessionState>,
        assignments: watch::Receiver<Option<Arc<Assignments>>>,
        status_queue: StatusQueue,
    ) -> Self {
        Self {
            announced: CancellationToken::new(),
            daemon_stop_announced: CancellationToken::new(),
            gate: ShutdownGate::default(),
            gave_up: CancellationToken::new(),
            session,
            assignments,
            status_queue,
        }
    }

    /// Reports the shutdown, and waits until the managers no longer assign tasks to this node.
    pub async fn announce(&self) {
        self.announced.cancel();
        self.wait_for_managers().await;
    }

    /// Tells the managers that the daemon stops on request, so that they do not fail over the node's
    /// volumes. Returns at once if no volume has a standby copy, or if the host is shutting down.
    pub async fn announce_daemon_stop(&self) {
        if self.announced.is_cancelled() || self.last_refreshes().is_empty() {
            return;
        }

        self.daemon_stop_announced.cancel();
        let mut session = self.session.clone();
        let recorded = session.wait_for(|state| state.node().is_some_and(Node::is_daemon_stopping));
        if timeout(MANAGER_TIMEOUT, recorded).await.is_err() {
            tracing::warn!("no manager confirmed the stop of the daemon; volumes may fail over");
        }
    }

    /// Stops all tasks except those in `running`, which wait for [`Self::stop_task`]. No task
    /// starts afterwards.
    pub fn begin(&self, running: BTreeSet<IdBuf<Task>>) {
        self.gate.begin(running);
    }

    /// Removes a task from load balancing and stops it. If no manager is reachable, the task cannot
    /// be drained and is left running, and the caller must stop its container.
    pub async fn stop_task(&self, task_id: &Id<Task>) {
        if self.wait_for_managers().await {
            self.gate.release(task_id);
            self.status_queue.wait_terminated(task_id).await;
        }
    }

    /// Waits until the managers have the final status of the task, so that they replace it without
    /// delay.
    pub async fn wait_reported(&self, task_id: &Id<Task>) {
        let reported = async {
            self.status_queue.wait_terminated(task_id).await;
            self.status_queue.wait_delivered(task_id).await;
        };
        let _ = self.gave_up.run_until_cancelled(timeout(MANAGER_TIMEOUT, reported)).await;
    }

    /// Waits until the managers have ended the last standby refresh of each of the node's volumes.
    /// They start that refresh when the volume's tasks have stopped.
    pub async fn wait_for_last_refreshes(&self) {
        let mut assignments = self.assignments.clone();
        let mut session = self.session.clone();
        let is_unfinished =
            |state: &LastRefresh| matches!(state, LastRefresh::NotDue | LastRefresh::Running);

        let ended = async {
            while self.last_refreshes().iter().any(is_unfinished) && self.wait_for_managers().await
            {
                tokio::select! {
                    Ok(()) = assignments.changed() => {}
                    Ok(()) = session.changed() => {}
                    else => return,
                }
            }
        };
        let _ = timeout(LAST_REFRESH_TIMEOUT, ended).await;

        let mut states = self.last_refreshes();
        states.retain(|state| *state != LastRefresh::Succeeded);
        if !states.is_empty() {
            tracing::warn!(volumes = states.len(), "the last standby refresh did not complete");
        }
    }

    /// Returns the state of the last refresh for each volume of this node that has a standby copy.
    fn last_refreshes(&self) -> Vec<LastRefresh> {
        let Some(node_id) = self.session.borrow().node().map(|node| node.id.clone()) else {
            return Vec::new();
        };
        let assignments = self.assignments.borrow().clone().unwrap_or_default();

        let mut states = Vec::new();
        for volume in assignments.volumes.values().filter_map(|assigned| assigned.volume.as_ref()) {
            if volume.node_id == node_id
                && let Some(standby) = &volume.standby
            {
                states.push(standby.last_refresh());
            }
        }
        states
    }

    /// Waits until the node has a session with managers that have recorded the shutdown. Returns
    /// `false` if that does not happen in time.
    async fn wait_for_managers(&self) -> bool {
        let mut session = self.session.clone();
        let recorded = async {
            session.wait_for(|state| state.connection.is_some() && is_recorded(state)).await.is_ok()
        };
        let result = self.gave_up.run_until_cancelled(timeout(MANAGER_TIMEOUT, recorded)).await;
        if let Some(Ok(true)) = result {
            return true;
        }

        // The wait has timed out, the agent has stopped, or an earlier wait has already given up.
        if !self.gave_up.is_cancelled() {
            self.gave_up.cancel();
            tracing::warn!("no manager confirmed the shutdown; stopping tasks without draining");
        }
        false
    }
}

/// Returns whether the managers have recorded that this node is shutting down.
fn is_recorded(state: &SessionState) -> bool {
    state.node().is_some_and(Node::is_shutting_down)
}

/// Returns whether the service of the task container `dependent` depends on the service of `other`.
pub fn depends_on(dependent: &ContainerState, other: &ContainerState) -> bool {
    let Some(names) = dependent.labels().get(DEPENDS_ON_LABEL) else { return false };
    let service = other.labels().get(SERVICE_NAME_LABEL);
    service.is_some_and(|service| names.split(',').any(|name| name == service))
}
