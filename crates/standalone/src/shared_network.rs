//! Creation of containers that join the network namespace of another container.

use std::collections::HashSet;

use swarm_engine::ContainerSpec;

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{ContainerSettings, NetworkMode, parse_container_port};

impl Containers {
    /// Replaces the other container's name with its ID, if it exists. Rejects exposed ports, except for those of the
    /// image, which inspect reports, so that its output remains a valid request.
    pub(crate) async fn resolve_shared_network(
        &self,
        spec: &ContainerSpec,
        settings: &mut ContainerSettings,
    ) -> Result<()> {
        let NetworkMode::Container(reference) = &mut settings.network else { return Ok(()) };
        if let Ok(other) = self.inner.engine.inspect(reference) {
            *reference = other.id;
        }
        // A missing image is reported when the container is created.
        let Ok(image) = self.inner.engine.images().get(&spec.image).await else { return Ok(()) };
        let inherited = image.config.exposed_ports.keys();
        let inherited: HashSet<_> =
            inherited.filter_map(|text| parse_container_port(text)).collect();
        if !settings.exposed.iter().all(|port| inherited.contains(port)) {
            let message = "conflicting options: port exposing and the container type network mode";
            return Err(ContainersError::Invalid(message.to_owned()));
        }
        Ok(())
    }
}
