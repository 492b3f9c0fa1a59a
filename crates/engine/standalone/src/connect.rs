//! Connects containers to local or cluster networks and disconnects them. For a stopped container,
//! the change takes effect on the next start.

use swarm_engine::{ContainerState, Phase};
use swarm_sandbox::SandboxError;

use crate::cluster::ClusterNetwork;
use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{ContainerSettings, Endpoint, NetworkMode, PortRange};

/// Names of the predefined networks that stand for a network mode.
const HOST_NETWORK: &str = "host";
const NONE_NETWORK: &str = "none";

impl Containers {
    /// Connects a container to a network.
    pub async fn connect(&self, reference: &str, endpoint: Endpoint) -> Result<()> {
        let id = self.get_standalone(reference)?.id;
        let network = self.resolve_network_id(&endpoint.network);
        let entry = self.entry(&id);
        let _guard = entry.op_lock.lock().await;
        let container = self.get_standalone(&id)?;
        let mut settings = ContainerSettings::from_container(&container);

        check_mode(&settings, &network)?;

        if network == NONE_NETWORK {
            settings.network = NetworkMode::None;
            return self.apply_endpoints(&container, settings).await;
        }

        let mut endpoint = Endpoint { network: network.clone(), ..endpoint };
        let index = settings.endpoints.iter().position(|other| other.matches_network(&network));
        if let Some(index) = index {
            let existing = settings.endpoints.remove(index);
            if container.phase == Phase::Running && existing.address.is_some() {
                return Err(self.already_connected_error(&container.name, &existing));
            }
            // A request without settings keeps those from the container's creation.
            if endpoint == (Endpoint { network: network.clone(), ..Endpoint::default() }) {
                endpoint = existing;
            }
        }

        // Only the new endpoint is validated and attached.
        let mut added = ContainerSettings {
            links: settings.links.clone(),
            endpoints: vec![endpoint],
            ..ContainerSettings::default()
        };
        self.validate_endpoints(&added)?;
        if container.phase == Phase::Running {
            self.attach_cluster_networks(&container, &mut added).await?;
        }
        let cluster_network = added.endpoints.iter().find_map(|endpoint| endpoint.cluster.clone());

        // A stopped container keeps the order of its interfaces.
        let position = match index {
            Some(index) if container.phase != Phase::Running => index,
            _ => settings.endpoints.len(),
        };
        settings.endpoints.splice(position..position, added.endpoints);

        let result = self.apply_endpoints(&container, settings).await;
        if result.is_err() {
            self.undo_connect(&container, &network, cluster_network).await;
        }
        result
    }

    /// Undoes a partial change, so that the container keeps its ports and the address is reusable.
    async fn undo_connect(
        &self,
        container: &ContainerState,
        network: &str,
        cluster_network: Option<ClusterNetwork>,
    ) {
        let previous = ContainerSettings::from_container(container);
        if let Err(error) = self.restore_sandbox(container, &previous).await {
            tracing::warn!(container = %container.name, %error, "failed to undo network connect");
        }

        self.sandboxes().release_address(network, &Self::sandbox_id(&container.id));
        if let Some(network) = cluster_network {
            self.inner.cluster.detach(&container.id, Some(&network.id));
        }
    }

    fn already_connected_error(&self, name: &str, endpoint: &Endpoint) -> ContainersError {
        let network = self.network_name(&endpoint.network);
        if endpoint.cluster.is_some() {
            return ContainersError::InvalidState(format!(
                "{name} is already attached to network {network}"
            ));
        }
        let message = format!("endpoint with name {name} already exists in network {network}");
        SandboxError::Forbidden(message).into()
    }

    /// Returns the ID of a local network. Other references are returned unchanged because they may
    /// name a cluster network.
    fn resolve_network_id(&self, reference: &str) -> String {
        match self.network(reference) {
            Ok(network) => network.id,
            Err(_) => reference.to_owned(),
        }
    }

    fn network_name(&self, network: &str) -> String {
        match self.network(network) {
            Ok(network) => network.name,
            Err(_) => network.to_owned(),
        }
    }

    /// Disconnects a container from a network.
    pub async fn disconnect(&self, reference: &str, network: &str) -> Result<()> {
        let id = self.get_standalone(reference)?.id;
        let network = self.resolve_network_id(network);
        let entry = self.entry(&id);
        let _guard = entry.op_lock.lock().await;
        let container = self.get_standalone(&id)?;
        let mut settings = ContainerSettings::from_container(&container);

        match (&settings.network, network.as_str()) {
            (NetworkMode::None, NONE_NETWORK) => {
                settings.network = NetworkMode::Private;
                return self.apply_endpoints(&container, settings).await;
            }
            (NetworkMode::Host, HOST_NETWORK) => {
                let message = "cannot disconnect container from host network - container was \
                               created in host network mode";
                return Err(ContainersError::Invalid(message.to_owned()));
            }
            _ => {}
        }

        let Some(index) =
            settings.endpoints.iter().position(|endpoint| endpoint.matches_network(&network))
        else {
            let network = self.network_name(&network);
            // Docker has two sentences. Terraform ignores the one for a container that is not running.
            let article = if container.phase == Phase::Running { "" } else { "the " };
            let message = format!(
                "container {} is not connected to {article}network {network}",
                container.id
            );
            return Err(ContainersError::InvalidState(message));
        };

        let removed = settings.endpoints.remove(index);
        self.apply_endpoints(&container, settings).await?;
        if let Some(network) = removed.cluster {
            self.inner.cluster.detach(&container.id, Some(&network.id));
            return Ok(());
        }

        self.sandboxes().release_address(&network, &Self::sandbox_id(&container.id));
        let removed = ContainerSettings {
            endpoints: vec![Endpoint { network, ..Endpoint::default() }],
            ..ContainerSettings::default()
        };
        self.update_dns_records(&removed).await
    }

    /// Applies `settings` to the container's network sandbox and saves them. `container` has the
    /// previous settings.
    pub(crate) async fn apply_endpoints(
        &self,
        container: &ContainerState,
        mut settings: ContainerSettings,
    ) -> Result<()> {
        let id = &container.id;
        let engine = &self.inner.engine;
        if container.phase != Phase::Running {
            return Ok(engine.set_metadata(id, settings.to_value()).await?);
        }

        let sandbox = Self::sandbox_id(id);
        let previous = ContainerSettings::from_container(container);

        self.assign_addresses(id, &mut settings).await?;

        // Published ports follow the default route, which carries their replies.
        let old_gateway = self.gateway_endpoint(&previous).map(|endpoint| &endpoint.network);
        let new_gateway = self.gateway_endpoint(&settings).map(|endpoint| &endpoint.network);
        let moves_ports = old_gateway != new_gateway;
        if moves_ports {
            self.sandboxes().net().await?.unpublish_ports(&sandbox).await?;
        }
        self.sandboxes().ensure(&sandbox, self.sandbox_config(&settings, Vec::new())).await?;
        if moves_ports {
            let mut ports = self.ports_to_publish(container, &settings).await;
            // Keep the host ports that were already assigned.
            if !ports.is_empty() && !settings.bound_ports.is_empty() {
                ports = bound_ranges(&settings);
            }
            settings.bound_ports =
                self.sandboxes().publish_ports(&sandbox, &ports).await?.host_ports;
        }

        engine.set_metadata(id, settings.to_value()).await?;
        self.update_dns_records(&settings).await?;
        self.serve_dns(id, &settings).await?;

        match self.resolv_conf(&settings) {
            Some(text) if self.resolv_conf(&previous).as_ref() != Some(&text) => {
                Ok(engine.set_resolv_conf(id, text).await?)
            }
            _ => Ok(()),
        }
    }

    /// Returns the sandbox of a running container to the links and ports in `settings`.
    async fn restore_sandbox(
        &self,
        container: &ContainerState,
        settings: &ContainerSettings,
    ) -> Result<()> {
        if container.phase == Phase::Running {
            let sandbox = Self::sandbox_id(&container.id);
            self.sandboxes().ensure(&sandbox, self.sandbox_config(settings, Vec::new())).await?;
            self.sandboxes().publish_ports(&sandbox, &bound_ranges(settings)).await?;
        }
        Ok(())
    }
}

fn bound_ranges(settings: &ContainerSettings) -> Vec<PortRange> {
    settings.bound_ports.iter().copied().map(PortRange::from).collect()
}

/// Rejects a connection to `network` that conflicts with the container's network mode.
fn check_mode(settings: &ContainerSettings, network: &str) -> Result<()> {
    let message = match (&settings.network, network) {
        (NetworkMode::Host | NetworkMode::Container(_), _) => {
            "container sharing network namespace with another container or host cannot be \
             connected to any other network"
        }
        (_, HOST_NETWORK) => {
            "cannot connect container to host network - container must be created in host \
             network mode"
        }
        (_, NONE_NETWORK) if settings.endpoints.is_empty() => return Ok(()),
        (NetworkMode::None, _) | (_, NONE_NETWORK) => {
            "container cannot be connected to multiple networks with one of the networks in \
             private (none) mode"
        }
        (NetworkMode::Private, _) => return Ok(()),
    };
    Err(ContainersError::Invalid(message.to_owned()))
}
