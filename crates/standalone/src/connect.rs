//! Connects containers to local or cluster networks and disconnects them. For a stopped container, the change takes
//! effect on the next start.

use swarm_engine::{ContainerState, Phase};

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{ContainerSettings, Endpoint, NetworkMode};
use crate::start::sandbox_config;

impl Containers {
    /// Connects a container to a network.
    pub async fn connect(&self, reference: &str, endpoint: Endpoint) -> Result<()> {
        let id = self.get_standalone(reference)?.id;
        let network = self.resolve_network_id(&endpoint.network);
        let entry = self.entry(&id);
        let _guard = entry.op_lock.lock().await;
        let container = self.get_standalone(&id)?;
        let mut settings = ContainerSettings::from_container(&container);
        if settings.endpoints.iter().any(|other| other.matches_network(&network)) {
            let (name, network) = (&container.name, self.network_name(&network));
            let message = format!("endpoint with name {name} already exists in network {network}");
            return Err(ContainersError::Invalid(message));
        }
        match settings.network {
            NetworkMode::Private => {}
            NetworkMode::None => settings.network = NetworkMode::Private,
            NetworkMode::Host | NetworkMode::Container(_) => {
                let message = "container cannot be disconnected from host network or connected to \
                               another network while it shares a network namespace";
                return Err(ContainersError::Invalid(message.to_owned()));
            }
        }
        let mut added_settings =
            ContainerSettings { links: settings.links.clone(), ..ContainerSettings::default() };
        added_settings.endpoints.push(Endpoint { network: network.clone(), ..endpoint });
        self.validate_addresses(&added_settings)?;
        if container.phase == Phase::Running {
            self.attach_cluster_networks(&container, &mut added_settings).await?;
        }
        let cluster_network =
            added_settings.endpoints.iter().find_map(|endpoint| endpoint.cluster.clone());
        settings.endpoints.append(&mut added_settings.endpoints);
        let result = self.apply_endpoints(&container, settings, false).await;
        if result.is_err() {
            self.sandboxes().release_address(&network, &Self::sandbox_id(&container.id));
            if let Some(network) = cluster_network {
                self.inner.cluster.detach(&container.id, Some(&network.id));
            }
        }
        result
    }

    /// Returns the ID of a local network. Other references are returned unchanged because they may name a cluster network.
    fn resolve_network_id(&self, reference: &str) -> String {
        self.network(reference).map_or_else(|_| reference.to_owned(), |network| network.id)
    }

    fn network_name(&self, network: &str) -> String {
        self.network(network).map_or_else(|_| network.to_owned(), |network| network.name)
    }

    /// Disconnects a container from a network.
    pub async fn disconnect(&self, reference: &str, network: &str) -> Result<()> {
        let (id, network) = (self.get_standalone(reference)?.id, self.resolve_network_id(network));
        let entry = self.entry(&id);
        let _guard = entry.op_lock.lock().await;
        let container = self.get_standalone(&id)?;
        let mut settings = ContainerSettings::from_container(&container);
        let Some(index) =
            settings.endpoints.iter().position(|endpoint| endpoint.matches_network(&network))
        else {
            let (id, network) = (&container.id, self.network_name(&network));
            let message = format!("container {id} is not connected to network {network}");
            return Err(ContainersError::InvalidState(message));
        };
        let removed = settings.endpoints.remove(index);
        self.apply_endpoints(&container, settings, true).await?;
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

    /// Applies `settings` to the container's network sandbox and saves them. On disconnect, published ports are set up
    /// again because they may have been forwarded through the removed network.
    pub(crate) async fn apply_endpoints(
        &self,
        container: &ContainerState,
        mut settings: ContainerSettings,
        is_disconnect: bool,
    ) -> Result<()> {
        if container.phase == Phase::Running {
            let net = self.sandboxes().net().await?;
            self.assign_addresses(&container.id, &mut settings).await?;
            let sandbox = Self::sandbox_id(&container.id);
            if is_disconnect {
                net.unpublish_ports(&sandbox).await?;
            }
            self.sandboxes().ensure(&sandbox, sandbox_config(&settings, Vec::new())).await?;
            if !self.has_external_access(&settings) {
                settings.bound_ports.clear();
            } else if is_disconnect {
                settings.bound_ports =
                    net.publish_ports(&sandbox, &settings.bound_ports).await?.host_ports;
            }
        }
        self.inner.engine.set_metadata(&container.id, settings.to_value()).await?;
        if container.phase == Phase::Running {
            self.update_dns_records(&settings).await?;
            self.serve_dns(&container.id, &settings).await?;
        }
        Ok(())
    }
}
