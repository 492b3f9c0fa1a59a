//! Container removal and cleanup of network resources and DNS records.

use swarm_engine::{ContainerState, EngineError, Owner, Phase, RemoveVolumes};

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{ContainerSettings, NetworkMode};

/// The effect of a removal on a container that is running, paused or restarting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfRunning {
    Fail,
    /// Kills the container first, as `docker rm --force` does.
    Kill,
}

impl Containers {
    /// Removes a container.
    ///
    /// As in Docker, a task's container can also be removed, and its service then creates a
    /// replacement task.
    pub async fn remove(
        &self,
        reference: &str,
        if_running: IfRunning,
        volumes: RemoveVolumes,
    ) -> Result<()> {
        let container = self.inner.engine.inspect(reference)?;
        let id = container.id.clone();
        if container.owner() == Owner::Task {
            self.ensure_removable(&id, if_running)?;
            self.inner.engine.kill_and_wait(&id).await?;
            return Ok(self.inner.engine.remove(&id, volumes).await?);
        }

        let entry = self.entry(&id);
        let _guard = entry.op_lock.lock().await;
        // Check again, because the container may have been started or removed before the lock was
        // acquired.
        self.ensure_removable(&id, if_running)?;

        self.cancel_restart(&id);
        self.inner.engine.kill_and_wait(&id).await?;
        self.release_network(&id).await;
        self.inner.engine.remove(&id, volumes).await?;
        self.remove_entry(&id);
        Ok(())
    }

    fn ensure_removable(&self, id: &str, if_running: IfRunning) -> Result<()> {
        let container = self.inner.engine.inspect(id)?;
        let state = match container.phase {
            _ if self.is_restarting(&container) => "restarting",
            Phase::Running if container.is_paused => "paused",
            Phase::Running => "running",
            Phase::Created | Phase::Exited(_) => return Ok(()),
        };

        if if_running == IfRunning::Kill {
            return Ok(());
        }
        let name = &container.name;
        let hint = "stop the container before removing or force remove";
        Err(ContainersError::InvalidState(format!(
            "cannot remove container \"/{name}\": container is {state}: {hint}"
        )))
    }

    /// Removes a stopped container and its anonymous volumes, logging any failure. The caller must
    /// hold the container's lock.
    pub(crate) async fn remove_exited_locked(&self, id: &str) {
        self.release_network(id).await;
        match self.inner.engine.remove(id, RemoveVolumes::Anonymous).await {
            Ok(()) | Err(EngineError::NotFound(_)) => self.remove_entry(id),
            Err(error) => {
                tracing::warn!(container = id, %error, "failed to remove exited container");
            }
        }
    }

    /// Releases the network resources from the container's last run and saves the updated settings.
    /// The caller must hold the container's lock.
    pub(crate) async fn release_network_and_save(&self, id: &str) {
        if let Some(settings) = self.release_network(id).await {
            self.save_settings(id, &settings).await;
        }
    }

    /// Saves settings after a container exits. If saving fails, exit handling is repeated after the
    /// next daemon start.
    pub(crate) async fn save_settings(&self, id: &str, settings: &ContainerSettings) {
        let is_unchanged = self
            .get_standalone(id)
            .is_ok_and(|container| ContainerSettings::from_container(&container) == *settings);
        if !is_unchanged
            && let Err(error) = self.inner.engine.set_metadata(id, settings.to_value()).await
        {
            tracing::warn!(container = id, %error, "failed to save container settings");
        }
    }

    /// Releases the container's addresses, ports, DNS records and network namespace, and returns
    /// the updated settings. Resources that cannot be released now are cleaned up at the next
    /// daemon start.
    pub(crate) async fn release_network(&self, id: &str) -> Option<ContainerSettings> {
        let container = self.get_standalone(id).ok()?;
        let before = ContainerSettings::from_container(&container);
        Some(self.release_network_using(&container, &before).await)
    }

    /// Like [`Containers::release_network`], but uses settings that have not been saved yet.
    pub(crate) async fn release_network_using(
        &self,
        container: &ContainerState,
        before: &ContainerSettings,
    ) -> ContainerSettings {
        let mut settings = before.clone();
        settings.clear_runtime_state();

        // The container may have been disconnected from all networks since it started.
        let has_sandbox = matches!(before.network, NetworkMode::Private | NetworkMode::None);
        if has_sandbox
            && before.started
            && let Err(error) = self.teardown_sandbox(container, &settings).await
        {
            let name = &container.name;
            tracing::warn!(container = %name, %error, "failed to release container network");
        }
        settings
    }

    async fn teardown_sandbox(
        &self,
        container: &ContainerState,
        settings: &ContainerSettings,
    ) -> Result<()> {
        self.sandboxes().remove(&Self::sandbox_id(&container.id)).await?;
        self.inner.cluster.detach(&container.id, None);
        self.update_dns_records(settings).await
    }

    /// Removes all stopped containers that match `filter` and returns their IDs.
    pub async fn prune(&self, filter: impl Fn(&ContainerState) -> bool) -> Result<Vec<String>> {
        let mut removed = Vec::new();
        for container in self.list_standalone() {
            let is_stopped = container.phase != Phase::Running && !self.is_restarting(&container);
            if is_stopped && filter(&container) {
                match self.remove(&container.id, IfRunning::Fail, RemoveVolumes::Keep).await {
                    Ok(()) => removed.push(container.id),
                    // The container was removed or started concurrently.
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
