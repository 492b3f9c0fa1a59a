//! Ends containers, and starts them again, on somebody's request.

use std::time::Duration;

use swarm_engine::{ContainerAction, ContainerState, Owner, Phase};
use tokio::time::timeout;

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::Settings;
use crate::restart::RestartPolicy;

/// How long a killed container is waited for.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;

impl Containers {
    /// Ends a container with its own signal, or this one. Returns false if it did not run.
    ///
    /// One of a task may be ended too, as with Docker: its service sees a task that has failed.
    pub async fn stop(
        &self,
        reference: &str,
        signal: Option<i32>,
        grace: Option<Duration>,
    ) -> Result<bool> {
        let id = self.inner.engine.inspect(reference)?.id;
        if !self.suppress_restart(&id).await? {
            return Ok(false);
        }
        self.inner.engine.stop(&id, signal, grace).await?;
        self.handle_exit(&id).await;
        Ok(true)
    }

    /// Sends a signal to the first process of a container. It is not started again if this ends it as a stop would.
    pub async fn kill(&self, reference: &str, signal: i32) -> Result<()> {
        let container = self.inner.engine.inspect(reference)?;
        if container.phase != Phase::Running {
            let message = format!("container {} is not running", container.id);
            return Err(ContainersError::InvalidState(message));
        }
        let is_stop_signal =
            signal == container.stop_signal() || matches!(signal, SIGKILL | SIGTERM);
        // Whoever is changing the container meanwhile says what follows: a slow stop must not keep it from being killed.
        if is_stop_signal && container.owner() == Owner::User {
            let entry = self.entry(&container.id);
            if let Ok(_guard) = entry.op_lock.try_lock() {
                self.cancel_restart(&container.id);
                self.mark_stopped(&container).await?;
            }
        }
        self.inner.engine.kill(&container.id, signal).await?;
        // Whoever kills a container removes it next. One that hangs is no reason to wait for ever.
        if signal == SIGKILL
            && timeout(KILL_TIMEOUT, self.inner.engine.wait(&container.id)).await.is_ok()
        {
            self.handle_exit(&container.id).await;
        }
        Ok(())
    }

    /// Ends a container if it runs, and starts it.
    pub async fn restart(
        &self,
        reference: &str,
        signal: Option<i32>,
        grace: Option<Duration>,
    ) -> Result<()> {
        let id = self.get_standalone(reference)?.id;
        let entry = self.entry(&id);
        // Nothing follows the end in between: one that is to be removed after its end stays.
        let _guard = entry.op_lock.lock().await;
        self.cancel_restart(&id);
        self.inner.engine.stop(&id, signal, grace).await?;
        self.start_locked(&id).await?;
        Ok(self.inner.engine.publish_event(&id, ContainerAction::Restart)?)
    }

    /// Keeps the container from being started again by its policy. Returns whether it runs.
    async fn suppress_restart(&self, id: &str) -> Result<bool> {
        let container = self.inner.engine.inspect(id)?;
        if container.owner() == Owner::Task {
            return Ok(container.phase == Phase::Running);
        }
        let entry = self.entry(id);
        let _guard = entry.op_lock.lock().await;
        self.cancel_restart(id);
        // It may have been started since.
        let container = self.get_standalone(id)?;
        self.mark_stopped(&container).await?;
        Ok(container.phase == Phase::Running)
    }

    /// The caller holds the container's lock.
    async fn mark_stopped(&self, container: &ContainerState) -> Result<()> {
        if Settings::from_container(container).restart != RestartPolicy::Never {
            self.update_settings(&container.id, |settings| settings.was_stopped = true).await?;
        }
        Ok(())
    }

    /// Somebody else decides what happens to the container next.
    pub(crate) fn cancel_restart(&self, id: &str) {
        if let Some(restart) = self.entry(id).state.lock().restart.take() {
            restart.cancel();
        }
    }
}
