//! DNS records for standalone containers. On every network except the default network, containers
//! are resolvable by name, short ID, hostname and network alias.

use swarm_dns::{Zone, ZoneChange};
use swarm_engine::ContainerState;
use swarm_overlay_net::NODE_LOCAL_PREFIX;
use swarm_sandbox::network::Network;
use swarm_sandbox::{ResolverConfig, SandboxError};

use crate::containers::Containers;
use crate::error::Result;
use crate::host_config::{ContainerSettings, Endpoint, NetworkMembership};
use crate::links::link_records;

impl Containers {
    /// Updates the DNS zones of the local networks in `settings`. Zones include every container
    /// with an allocated address, even if it is still starting.
    pub(crate) async fn update_dns_records(&self, settings: &ContainerSettings) -> Result<()> {
        // Serialize updates so that a stale zone cannot overwrite a newer zone.
        let _guard = self.inner.dns_lock.lock().await;
        for network in self.local_networks(settings).values() {
            let members =
                if network.is_default() { Vec::new() } else { self.allocated_endpoints(network) };
            let zone = build_zone(network, &members);
            let result = self.sandboxes().dns().set_zone(&network.data_plane_id(), zone).await;
            result.map_err(SandboxError::Dns)?;
        }
        Ok(())
    }

    /// Returns the standalone containers that have an address in `network`, with their endpoints.
    pub(crate) fn allocated_endpoints(&self, network: &Network) -> Vec<(ContainerState, Endpoint)> {
        let mut members = Vec::new();
        for (sandbox_id, address) in self.sandboxes().addresses(&network.id) {
            let Some(id) = sandbox_id.strip_prefix(NODE_LOCAL_PREFIX) else { continue };
            let Ok(container) = self.get_standalone(id) else { continue };

            let mut endpoints = NetworkMembership::from_container(&container).endpoints.into_iter();
            let stored = endpoints.find(|endpoint| endpoint.refers_to(network)).unwrap_or_default();
            members.push((container, Endpoint { address: Some(address), ..stored }));
        }
        members
    }

    /// Serves DNS on 127.0.0.11 in the container's network namespace.
    pub(crate) async fn serve_dns(&self, id: &str, settings: &ContainerSettings) -> Result<()> {
        let config = ResolverConfig {
            networks: self
                .data_plane_attachments(settings)
                .into_iter()
                .map(|attachment| attachment.network_id)
                .collect(),
            // The resolver limits some records to one stack. Using the container ID as the stack
            // makes link records visible only to this container.
            stack: id.to_owned(),
            overrides: settings.dns.clone(),
            internal: !self.has_external_access(settings),
        };
        Ok(self.sandboxes().serve_dns(&Self::sandbox_id(id), config).await?)
    }
}

/// Builds the DNS zone for a network and its resolvable members.
fn build_zone(network: &Network, members: &[(ContainerState, Endpoint)]) -> Zone {
    let mut zone = Zone::new(&network.name);
    // A LAN also contains hosts that are not containers.
    if network.lan.is_none() {
        zone.insert_subnet(network.subnet.into());
    }

    for (container, endpoint) in members {
        let addresses = endpoint.addresses(network);
        for name in endpoint.dns_names(container) {
            for address in &addresses {
                zone.insert(&name, *address);
            }
        }
        for address in &addresses {
            zone.insert_reverse(*address, &container.name);
        }

        let links = link_records(network, container, endpoint, members);
        zone.apply(ZoneChange {
            stacks: vec![(container.id.clone(), links)],
            ..ZoneChange::default()
        });
    }
    zone
}
