//! The agent's part of a host shutdown: notifies the managers, and stops tasks after removing them
//! from load balancing. Every wait for the managers is bounded, because they may be shutting down
//! too.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Node, Task};
use swarm_engine::ContainerState;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::session_state::SessionState;
use crate::tasks::shutdown_gate::{DEPENDS_ON_LABEL, ShutdownGate};
use crate::tasks::status_queue::StatusQueue;

/// Container label that holds the name of a task's service.
const SERVICE_NAME_LABEL: &str = "com.docker.swarm.service.name";
/// Maximum time to wait for the managers. Long enough to elect and discover a new leader.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(10);

/// Handle for stopping the node's tasks. Clones share state.
#[derive(Clone)]
pub struct HostShutdown {
    /// Canceled to make the session report the shutdown. This token and `gave_up` serve as flags
    /// that can be awaited: canceling one sets it permanently.
    pub(crate) announced: CancellationToken,
    pub(crate) gate: ShutdownGate,
    /// Canceled once the managers have failed to respond, so that the timeout applies only once.
    gave_up: CancellationToken,
    session: watch::Receiver<SessionState>,
    status_queue: StatusQueue,
}

impl HostShutdown {
    pub(crate) fn new(session: watch::Receiver<SessionState>, status_queue: StatusQueue) -> Self {
        Self {
            announced: CancellationToken::new(),
            gate: ShutdownGate::default(),
            gave_up: CancellationToken::new(),
            session,
            status_queue,
        }
    }

    /// Reports the shutdown, and waits until the managers no longer assign tasks to this node.
    pub async fn announce(&self) {
        self.announced.cancel();
        self.wait_for_managers().await;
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
pub(crate) fn is_recorded(state: &SessionState) -> bool {
    let node = state.message.as_ref().and_then(|message| message.node.as_ref());
    node.is_some_and(Node::is_shutting_down)
}

/// Returns whether the service of the task container `dependent` depends on the service of `other`.
pub fn depends_on(dependent: &ContainerState, other: &ContainerState) -> bool {
    let Some(names) = dependent.labels().get(DEPENDS_ON_LABEL) else { return false };
    let service = other.labels().get(SERVICE_NAME_LABEL);
    service.is_some_and(|service| names.split(',').any(|name| name == service))
}
