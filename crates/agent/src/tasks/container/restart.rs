//! Starts a task's container again after a reboot.

use swarm_engine::spec::RemoveVolumes;

use super::ContainerController;
use super::userns::Selection;
use crate::tasks::controller::{StepError, TaskController};

impl ContainerController {
    /// Sets up the sandbox again. The container keeps its files and logs if possible, and is then
    /// running. Otherwise a new one has been created.
    pub(super) async fn restart_container(&self) -> Result<(), StepError> {
        let container = self.require_container()?;
        let spec = container.spec();

        let userns = match self.select_userns(spec).await? {
            Selection::Private(config) if spec.users.is_some() => Some(config),
            _ => None,
        };
        let (_, id_map) = self.prepare_network(userns).await?;

        // The writable layer stores host IDs, so it is unusable if another sandbox took the range.
        // The files of configs were on a tmpfs, and only a new container gets them again.
        if id_map != spec.users || !self.container_spec()?.configs.is_empty() {
            self.node.engine.remove(&container.id, RemoveVolumes::Keep).await?;
            self.release_networks().await?;
            return self.prepare().await;
        }

        self.publish_ports().await?;
        Ok(self.node.engine.start(&container.id).await?)
    }
}
