//! Removes a task from load balancing before it is stopped, so that no node routes new connections to it. Nodes report
//! the applied assignment version to the managers, which notify this node once all nodes are up to date. The wait is
//! bounded so that the task is always stopped.

use std::convert::Infallible;
use std::time::Duration;

use swarm_api::dispatcher_client::DispatcherClient;
use swarm_api::{AwaitDrainedRequest, NetworksAppliedRequest, Task};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::session_state::{Connection, SessionState, next_connection};

/// Maximum time that draining may delay a task's shutdown. Most delays are shorter, because a leader is elected within
/// seconds and unreachable nodes are marked down.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Grace period for connections routed to the task just before its removal.
const IN_FLIGHT_GRACE: Duration = Duration::from_millis(20);

/// Version of the assignments applied to this node's networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppliedVersion {
    /// Session in which the version is valid.
    pub session_id: String,
    pub version: u64,
}

/// Waits for tasks to be removed from load balancing. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DrainWaiter {
    session: watch::Receiver<SessionState>,
}

impl DrainWaiter {
    pub fn new(session: watch::Receiver<SessionState>) -> Self {
        Self { session }
    }

    /// Waits until no node routes new connections to the task, for at most [`DRAIN_TIMEOUT`].
    pub async fn wait(&self, task: &Task) {
        if timeout(DRAIN_TIMEOUT, self.wait_for_managers(task)).await.is_ok() {
            sleep(IN_FLIGHT_GRACE).await;
        } else {
            tracing::warn!(
                task = %task.id, timeout = ?DRAIN_TIMEOUT,
                "timed out waiting for all nodes to drain the task; stopping it"
            );
        }
    }

    /// Waits for the managers' confirmation, retrying on the next session if the current one closes.
    async fn wait_for_managers(&self, task: &Task) {
        let mut session = self.session.clone();
        let mut connection = session.borrow().connection.clone();
        loop {
            if let Some(connection) = &connection {
                match await_drained(connection, task).await {
                    Ok(()) => return,
                    Err(error) => {
                        tracing::info!(
                            task = %task.id, %error,
                            "failed to query drain status of task"
                        );
                    }
                }
            }
            connection = next_connection(&mut session, connection.as_ref()).await;
        }
    }
}

async fn await_drained(connection: &Connection, task: &Task) -> Result<(), Status> {
    let request = AwaitDrainedRequest {
        session_id: connection.session_id.clone(),
        service_id: task.service_id.clone(),
        network_ids: task.networks.iter().map(|n| n.network_id.clone()).collect(),
        task_id: task.id.clone(),
    };
    DispatcherClient::new(connection.channel.clone()).await_drained(request).await.map(drop)
}

/// Reports the applied assignment version to the managers until the connection fails.
pub async fn report_applied_version(
    connection: Connection,
    mut applied: watch::Receiver<AppliedVersion>,
) -> Result<Infallible, Status> {
    let mut client = DispatcherClient::new(connection.channel);
    loop {
        let AppliedVersion { session_id, version } = applied.borrow_and_update().clone();
        // Versions are only valid within their session.
        if session_id == connection.session_id {
            let request = NetworksAppliedRequest { session_id, version, ..Default::default() };
            client.networks_applied(request).await?;
        }
        if applied.changed().await.is_err() {
            // The agent is shutting down and will drop this future.
            std::future::pending::<()>().await;
        }
    }
}
