//! The resources of a node that its part in a migration uses.

use std::path::PathBuf;
use std::sync::Arc;

use swarm_agent::assignment::Assignments;
use swarm_agent::images::fetch::Fetcher;
use swarm_agent::networks::Networks;
use swarm_agent::session_state::SessionState;
use swarm_api::Node;
use swarm_api::id::IdBuf;
use swarm_docker_source::Docker;
use swarm_engine::Engine;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A cluster member, and the Docker daemon that may run on the same host.
pub struct Host {
    pub node_id: IdBuf<Node>,
    pub engine: Engine,
    pub session: watch::Receiver<SessionState>,
    pub assignments: watch::Receiver<Option<Arc<Assignments>>>,
    pub fetcher: Fetcher,
    pub networks: Networks,
    /// Path of Docker's socket. It may not exist, or belong to a `swarmd`.
    pub dockerd_socket: PathBuf,
    /// Directory that is deleted when the node leaves its cluster. It is on the filesystem of the
    /// volumes.
    pub state_dir: PathBuf,
    /// Path to the `swarmd-volume` binary.
    pub volume_program: PathBuf,
    /// The runtime for bulk data, which must not delay heartbeats.
    pub transfer_runtime: Handle,
    /// The member waits for these tasks when it stops.
    pub tasks: TaskTracker,
    /// Canceled when the member stops.
    pub cancel: CancellationToken,
}

impl Host {
    /// Returns a client for the socket. Only [`Docker::info`] checks that Docker serves it.
    pub(super) fn docker(&self) -> Docker {
        Docker::unix(&self.dockerd_socket)
    }

    /// Starts a transfer that outlasts its request. It must end once `cancel` is canceled.
    pub(super) fn spawn_transfer<T: Send + 'static>(
        &self,
        transfer: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.tasks.spawn_on(transfer, &self.transfer_runtime)
    }
}
