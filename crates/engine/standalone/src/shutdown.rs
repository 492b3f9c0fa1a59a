//! Stops the standalone containers when the host shuts down.
//!
//! The exits are left unhandled, so the next daemon applies the restart policies as it does after a
//! power loss.

use std::time::Duration;

use tokio::time::timeout;

use crate::containers::Containers;

/// Maximum time to wait for another operation on a container, such as a start.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

impl Containers {
    /// Prevents all containers from starting until the daemon restarts.
    pub fn begin_host_shutdown(&self) {
        self.inner.host_shutdown.cancel();
    }

    /// Stops all containers with their stop signal and grace period, each before the containers
    /// that it depends on.
    pub async fn stop_all(&self) {
        self.begin_host_shutdown();
        let graph = self.dependency_graph(&self.list_standalone());
        graph.stop_in_order(|id| self.stop_for_host(id)).await;
    }

    async fn stop_for_host(&self, id: String) {
        let entry = self.entry(&id);
        let _guard = timeout(LOCK_TIMEOUT, entry.op_lock.lock()).await;
        if self.get_standalone(&id).is_ok()
            && let Err(error) = self.inner.engine.stop(&id, None, None).await
        {
            tracing::warn!(container = id, %error, "failed to stop container");
        }
    }
}
