//! Removes containers, with their networks and names.

use std::time::Duration;

use swarm_engine::{ContainerState, EngineError, Owner, Phase, RemoveVolumes};

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{NetworkMode, Settings};

impl Containers {
    /// Removes a container. With `force`, one that runs is killed first.
    ///
    /// One of a task may be removed too, as with Docker: its service makes another task.
    pub async fn remove(&self, reference: &str, force: bool, volumes: RemoveVolumes) -> Result<()> {
        let container = self.inner.engine.inspect(reference)?;
        let id = container.id.clone();
        if container.owner() == Owner::Task {
            self.ensure_removable(&id, force)?;
            self.inner.engine.stop(&id, None, Some(Duration::ZERO)).await?;
            return Ok(self.inner.engine.remove(&id, volumes).await?);
        }
        let entry = self.entry(&id);
        let _guard = entry.op_lock.lock().await;
        // It may have been started or removed since.
        self.ensure_removable(&id, force)?;
        self.cancel_restart(&id);
        self.inner.engine.stop(&id, None, Some(Duration::ZERO)).await?;
        self.release_network(&id).await;
        self.inner.engine.remove(&id, volumes).await?;
        self.remove_entry(&id);
        Ok(())
    }

    fn ensure_removable(&self, id: &str, force: bool) -> Result<()> {
        let container = self.inner.engine.inspect(id)?;
        let state = match container.phase {
            _ if self.is_restarting(&container) => "restarting",
            Phase::Running if container.is_paused => "paused",
            Phase::Running => "running",
            Phase::Created | Phase::Exited(_) => return Ok(()),
        };
        if force {
            return Ok(());
        }
        let (name, hint) = (&container.name, "stop the container before removing or force");
        Err(ContainersError::InvalidState(format!(
            "cannot remove container \"/{name}\": container is {state}: {hint} remove"
        )))
    }

    /// Removes a container that does not run, with what was made for it alone. Says so in the log if that fails. The caller
    /// holds its lock, as for all below.
    pub(crate) async fn discard(&self, id: &str) {
        self.release_network(id).await;
        match self.inner.engine.remove(id, RemoveVolumes::Anonymous).await {
            Ok(()) | Err(EngineError::NotFound(_)) => self.remove_entry(id),
            Err(error) => {
                tracing::warn!(container = id, %error, "could not remove an ended container");
            }
        }
    }

    /// Frees what a container has had for its last run, and notes that.
    pub(crate) async fn release(&self, id: &str) {
        if let Some(settings) = self.release_network(id).await {
            self.save_settings(id, &settings).await;
        }
    }

    /// Keeps settings after the end of a container. If that fails, what follows the end is done again with the next daemon.
    pub(crate) async fn save_settings(&self, id: &str, settings: &Settings) {
        let is_unchanged = self
            .get_standalone(id)
            .is_ok_and(|container| Settings::from_container(&container) == *settings);
        if !is_unchanged
            && let Err(error) = self.inner.engine.set_metadata(id, settings.to_value()).await
        {
            tracing::warn!(container = id, %error, "could not note the settings of a container");
        }
    }

    /// Frees the addresses, ports, names and the network namespace that a container has. Gives its settings without them. What
    /// cannot be freed now is freed when the daemon is started again.
    pub(crate) async fn release_network(&self, id: &str) -> Option<Settings> {
        let container = self.get_standalone(id).ok()?;
        let before = Settings::from_container(&container);
        Some(self.release_network_with(&container, &before).await)
    }

    /// Like [`Containers::free`], by settings that were not kept yet.
    pub(crate) async fn release_network_with(
        &self,
        container: &ContainerState,
        before: &Settings,
    ) -> Settings {
        let mut settings = before.clone();
        settings.clear_runtime_state();
        // It may have left all its networks since.
        let has_sandbox = matches!(before.network, NetworkMode::Private | NetworkMode::None);
        if has_sandbox
            && before.started
            && let Err(error) = self.teardown_sandbox(container, &settings).await
        {
            let name = &container.name;
            tracing::warn!(container = %name, %error, "could not free the network of a container");
        }
        settings
    }

    async fn teardown_sandbox(
        &self,
        container: &ContainerState,
        settings: &Settings,
    ) -> Result<()> {
        let sandbox = Self::sandbox(&container.id);
        self.net().await?.delete_sandbox(&sandbox).await?;
        // Others may have its addresses only now that nothing leads to it.
        for allocated in self.inner.addresses.lock().values_mut() {
            allocated.retain(|_, owner| *owner != container.id);
        }
        self.inner.cluster.detach(&container.id, None);
        if settings.endpoints.is_empty() {
            return Ok(());
        }
        self.resolver().await?.remove_task(&sandbox).await.map_err(ContainersError::Dns)?;
        self.update_dns_records(settings).await
    }

    /// Removes all containers that do not run and pass, and gives their ids.
    pub async fn prune(&self, filter: impl Fn(&ContainerState) -> bool) -> Result<Vec<String>> {
        let mut removed = Vec::new();
        for container in self.list_standalone() {
            let is_stopped = container.phase != Phase::Running && !self.is_restarting(&container);
            if is_stopped && filter(&container) {
                match self.remove(&container.id, false, RemoveVolumes::Keep).await {
                    Ok(()) => removed.push(container.id),
                    // Somebody has removed it meanwhile, or has started it.
                    Err(
                        ContainersError::Engine(EngineError::NotFound(_))
                        | ContainersError::InvalidState(_),
                    ) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(removed)
    }
}
