//! Attaches containers to cluster networks and detaches them.

use swarm_engine::{ContainerState, Phase};
use swarm_sandbox::SandboxError;

use crate::cluster::{AttachError, ClusterAttachment};
use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{ContainerSettings, Endpoint, NetworkMode};

impl Containers {
    /// Returns whether the endpoint refers to a cluster network. Any network that does not exist
    /// locally is assumed to be one.
    pub(crate) fn is_cluster_endpoint(&self, endpoint: &Endpoint) -> bool {
        endpoint.cluster.is_some() || self.network(&endpoint.network).is_err()
    }

    /// Allocates addresses for the container's cluster endpoints that do not have one.
    pub(crate) async fn attach_cluster_networks(
        &self,
        container: &ContainerState,
        settings: &mut ContainerSettings,
    ) -> Result<()> {
        let has_links = !settings.links.is_empty();
        for endpoint in &mut settings.endpoints {
            if endpoint.address.is_none() && self.is_cluster_endpoint(endpoint) {
                validate_endpoint(endpoint, has_links)?;
                self.attach_endpoint(container, endpoint).await?;
            }
        }
        Ok(())
    }

    async fn attach_endpoint(
        &self,
        container: &ContainerState,
        endpoint: &mut Endpoint,
    ) -> Result<()> {
        let requested = endpoint.network.clone();
        let attachment = ClusterAttachment {
            address: endpoint.static_ipv4,
            ..to_attachment(container, endpoint)
        };
        let result = self.inner.cluster.attach(attachment).await;
        let (network, address) = result.map_err(|error| match error {
            AttachError::NotFound => SandboxError::NetworkNotFound(requested).into(),
            AttachError::Unavailable(reason) => {
                ContainersError::ManagerUnavailable { network: requested, reason }
            }
            AttachError::Rejected(reason) => {
                ContainersError::AttachRejected { network: requested, reason }
            }
        })?;

        // Store the name, because the network may be recreated with a different ID.
        endpoint.network.clone_from(&network.name);
        endpoint.cluster = Some(network);
        endpoint.address = Some(address);
        Ok(())
    }

    /// Reports the attachments of running containers to the cluster.
    pub(crate) fn resume_attachments(&self) {
        let mut attachments = Vec::new();
        for container in self.list_standalone() {
            if container.phase != Phase::Running {
                continue;
            }
            let settings = ContainerSettings::from_container(&container);
            if settings.network != NetworkMode::Private {
                continue;
            }

            for endpoint in &settings.endpoints {
                if let Some(network) = &endpoint.cluster
                    && endpoint.address.is_some()
                {
                    let network = network.id.clone();
                    attachments
                        .push(ClusterAttachment { network, ..to_attachment(&container, endpoint) });
                }
            }
        }

        self.inner.cluster.resume_attachments(attachments);
    }

    /// Detaches a running container from a cluster network after the cluster revoked its
    /// attachment. The container attaches again on its next start.
    pub async fn force_detach(&self, container: &str, network: &str) -> Result<()> {
        let entry = self.entry(container);
        let _guard = entry.op_lock.lock().await;
        let container = self.get_standalone(container)?;
        let mut settings = ContainerSettings::from_container(&container);

        let attached = settings.endpoints.iter_mut().find(|endpoint| {
            endpoint.address.is_some()
                && endpoint.cluster.as_ref().is_some_and(|cluster| cluster.id == network)
        });
        if let Some(endpoint) = attached {
            endpoint.address = None;
            self.apply_endpoints(&container, settings).await?;
        }

        self.inner.cluster.detach(&container.id, Some(network));
        Ok(())
    }

    /// Returns whether the container is attached to any non-internal network.
    pub(crate) fn has_external_access(&self, settings: &ContainerSettings) -> bool {
        self.gateway_endpoint(settings).is_some()
    }
}

fn to_attachment(container: &ContainerState, endpoint: &Endpoint) -> ClusterAttachment {
    // The managers accept only valid names, and a name with dots could shadow an external domain.
    let hostname = container.spec().hostname.clone().filter(|name| {
        !name.contains('.')
            && swarm_api::name::validate_container_hostname(name).is_ok()
            && *name != container.name
            && !endpoint.aliases.contains(name)
    });

    ClusterAttachment {
        container_id: container.id.clone(),
        container_name: container.name.clone(),
        network: endpoint.network.clone(),
        aliases: endpoint.aliases.iter().cloned().chain(hostname).collect(),
        address: endpoint.address,
    }
}

/// Rejects endpoint options that cluster networks do not support.
fn validate_endpoint(endpoint: &Endpoint, has_links: bool) -> Result<()> {
    let unsupported = if endpoint.static_ipv6.is_some() {
        "static IPv6 addresses: the IPv6 address is derived from the IPv4 address"
    } else if has_links || !endpoint.links.is_empty() {
        "links: use a network alias instead"
    } else {
        return Ok(());
    };

    Err(ContainersError::AttachRejected {
        network: endpoint.network.clone(),
        reason: format!("cluster networks do not support {unsupported}"),
    })
}
