//! Stop, kill and restart operations.

use std::time::Duration;

use swarm_engine::{ContainerAction, ContainerState, EngineError, Owner, Phase};
use tokio::time::timeout;

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::ContainerSettings;
use crate::restart::RestartPolicy;

/// Maximum time to wait for a killed container to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time that a kill waits for another operation, such as an automatic restart.
const KILL_LOCK_TIMEOUT: Duration = Duration::from_secs(2);
const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;

impl Containers {
    /// Stops a container with `signal` or its configured stop signal. Returns `false` if it was not
    /// running.
    ///
    /// As in Docker, a task's container can also be stopped, and its service then treats the task
    /// as failed.
    pub async fn stop(
        &self,
        reference: &str,
        signal: Option<i32>,
        grace_period: Option<Duration>,
    ) -> Result<bool> {
        let id = self.inner.engine.inspect(reference)?.id;
        if !self.suppress_restart(&id).await? {
            return Ok(false);
        }
        self.inner.engine.stop(&id, signal, grace_period).await?;
        self.handle_exit(&id).await;
        Ok(true)
    }

    /// Sends a signal to the container's main process. The stop signal, `SIGKILL` and `SIGTERM`
    /// also suppress the restart policy.
    pub async fn kill(&self, reference: &str, signal: i32) -> Result<()> {
        let container = self.inner.engine.inspect(reference)?;
        if container.phase != Phase::Running && !self.is_restarting(&container) {
            let message = format!("container {} is not running", container.id);
            return Err(ContainersError::InvalidState(message));
        }

        let is_stop_signal =
            signal == container.stop_signal() || matches!(signal, SIGKILL | SIGTERM);
        // A slow operation must not block a kill. If it holds the lock, it determines whether the
        // container restarts.
        if is_stop_signal && container.owner() == Owner::User {
            let entry = self.entry(&container.id);
            if let Ok(_guard) = timeout(KILL_LOCK_TIMEOUT, entry.op_lock.lock()).await {
                self.cancel_restart(&container.id);
                self.mark_stopped(&container).await?;
            }
        }

        match self.inner.engine.kill(&container.id, signal).await {
            // The container has just exited or is waiting for its next restart, so it has no
            // process.
            Err(EngineError::InvalidState { .. }) => {}
            result => result?,
        }

        // Wait for the exit because clients usually remove the container next. The timeout covers
        // hung containers.
        if signal == SIGKILL
            && timeout(KILL_TIMEOUT, self.inner.engine.wait(&container.id)).await.is_ok()
        {
            self.handle_exit(&container.id).await;
        }
        Ok(())
    }

    /// Stops the container if it is running, then starts it.
    pub async fn restart(
        &self,
        reference: &str,
        signal: Option<i32>,
        grace_period: Option<Duration>,
    ) -> Result<()> {
        let id = self.get_standalone(reference)?.id;
        let entry = self.entry(&id);
        // Hold the lock throughout so that exit handling cannot auto-remove the container.
        let guard = entry.op_lock.lock().await;
        self.cancel_restart(&id);
        self.inner.engine.stop(&id, signal, grace_period).await?;
        self.start_locked(&id).await?;
        drop(guard);

        self.inner.engine.publish_event(&id, ContainerAction::Restart)?;
        // The result is an error only if the task panicked.
        let _ = self.spawn_network_rejoin(id).await;
        Ok(())
    }

    /// Prevents the restart policy from restarting the container. Returns whether it is running.
    async fn suppress_restart(&self, id: &str) -> Result<bool> {
        let container = self.inner.engine.inspect(id)?;
        if container.owner() == Owner::Task {
            return Ok(container.phase == Phase::Running);
        }

        let entry = self.entry(id);
        let _guard = entry.op_lock.lock().await;
        self.cancel_restart(id);

        // The container may have been started before the lock was acquired.
        let container = self.get_standalone(id)?;
        self.mark_stopped(&container).await?;
        Ok(container.phase == Phase::Running)
    }

    /// Records a manual stop. The caller must hold the container's lock.
    async fn mark_stopped(&self, container: &ContainerState) -> Result<()> {
        if ContainerSettings::from_container(container).restart != RestartPolicy::Never {
            self.update_settings(&container.id, |settings| settings.was_stopped = true).await?;
        }
        Ok(())
    }

    /// Cancels a pending restart, if any.
    pub(crate) fn cancel_restart(&self, id: &str) {
        if let Some(restart) = self.entry(id).state.lock().restart_token.take() {
            restart.cancel();
        }
    }
}
