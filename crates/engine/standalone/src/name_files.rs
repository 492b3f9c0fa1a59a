//! Contents of a container's hosts(5) and resolv.conf(5) files.

use std::net::{IpAddr, Ipv4Addr};

use swarm_spec::hosts::HOST_GATEWAY;

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{ContainerSettings, NetworkMode};
use crate::links::LinkTarget;

impl Containers {
    /// Returns the hosts file entries for extra hosts and links.
    pub(crate) async fn hosts_entries(
        &self,
        settings: &ContainerSettings,
        links: &[LinkTarget],
    ) -> Result<Vec<(IpAddr, String)>> {
        let mut lines = Vec::new();
        for (name, address) in &settings.hosts {
            let address = match address.as_str() {
                HOST_GATEWAY => self.host_address(settings).await?,
                text => text.parse().map_err(|_| {
                    let message = format!("invalid IP address in add-host: \"{text}\"");
                    ContainersError::Invalid(message)
                })?,
            };
            lines.push((address, name.clone()));
        }

        lines.extend(links.iter().map(LinkTarget::hosts_entry));
        Ok(lines)
    }

    /// Returns the address at which the container can reach the host.
    async fn host_address(&self, settings: &ContainerSettings) -> Result<IpAddr> {
        if let Some(address) = self.sandboxes().network_defaults().host_gateway {
            return Ok(address);
        }

        let Some(endpoint) = self.gateway_endpoint(settings) else {
            return Ok(Ipv4Addr::LOCALHOST.into());
        };
        Ok(IpAddr::V4(match &endpoint.cluster {
            Some(network) => self.sandboxes().net().await?.host_address(&network.id).await?,
            None => self.network(&endpoint.network)?.gateway,
        }))
    }

    /// Returns the container's resolv.conf, or `None` for a copy of the host's file.
    pub(crate) fn resolv_conf(&self, settings: &ContainerSettings) -> Option<String> {
        let host = self.sandboxes().host_resolv_conf().current();

        // The default network has no DNS records, so explicit name servers are used directly, as in
        // Docker.
        let bypasses_resolver = !settings.dns.nameservers.is_empty()
            && settings.endpoints.iter().all(|endpoint| {
                self.endpoint_network(endpoint).is_some_and(|network| network.is_default())
            });

        if settings.network == NetworkMode::Private && !bypasses_resolver {
            Some(host.for_container(&settings.dns).to_string())
        } else if settings.dns != Default::default() || host.is_customized {
            Some(host.for_host_network(&settings.dns).to_string())
        } else {
            None
        }
    }
}
