//! Takes a task out of load balancing before it is stopped: every node first stops leading new connections to it. The nodes
//! tell the managers which assignments they have applied, and the managers tell this node when all have. The wait has a limit:
//! a task that is to stop does stop.

use std::convert::Infallible;
use std::time::Duration;

use swarm_api::dispatcher_client::DispatcherClient;
use swarm_api::{AwaitDrainedRequest, NetworksAppliedRequest, Task};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::session_state::{Connection, SessionState, next_connection};

/// Longest delay of a task's end. Most causes of a delay pass sooner: a new leader is there within seconds, and nodes that are
/// lost are declared down.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Time in which connections arrive that were led to the task just before it was taken out.
const IN_FLIGHT_GRACE: Duration = Duration::from_millis(20);

/// The assignments that this node's networks are equal to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Applied {
    /// The session that the version belongs to.
    pub session_id: String,
    pub version: u64,
}

/// Waits for tasks to be out of load balancing. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Drain {
    session: watch::Receiver<SessionState>,
}

impl Drain {
    pub fn new(session: watch::Receiver<SessionState>) -> Self {
        Self { session }
    }

    /// Returns when no node leads new connections to the task, or after [`DRAIN_TIMEOUT`].
    pub async fn wait(&self, task: &Task) {
        if timeout(DRAIN_TIMEOUT, self.wait_for_managers(task)).await.is_ok() {
            sleep(IN_FLIGHT_GRACE).await;
        } else {
            let waited = DRAIN_TIMEOUT;
            tracing::warn!(
                task = %task.id, ?waited,
                "stopping a task that not every node has drained"
            );
        }
    }

    /// Asks the managers. If a session ends before they answer, asks over the next one.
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
                            "could not ask whether a task is drained"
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
    };
    DispatcherClient::new(connection.channel.clone()).await_drained(request).await.map(drop)
}

/// Tells the managers what this node has applied, until the connection breaks.
pub async fn acknowledge(
    connection: Connection,
    mut applied: watch::Receiver<Applied>,
) -> Result<Infallible, Status> {
    let mut client = DispatcherClient::new(connection.channel);
    loop {
        let Applied { session_id, version } = applied.borrow_and_update().clone();
        // Versions count within their session only.
        if session_id == connection.session_id {
            client.networks_applied(NetworksAppliedRequest { session_id, version }).await?;
        }
        if applied.changed().await.is_err() {
            // The agent is ending, and this future with it.
            std::future::pending::<()>().await;
        }
    }
}
