//! Validates a container's endpoints, allocates their addresses and derives the configuration of
//! its sandbox.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr};

use swarm_engine::ContainerState;
use swarm_overlay_net::{Attachment, NODE_LOCAL_PREFIX};
use swarm_sandbox::network::Network;
use swarm_sandbox::{AddressRequest, SandboxConfig};

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{
    ContainerSettings, Endpoint, InterfaceName, NetworkMembership, PortRange,
};

impl Containers {
    /// Allocates an address in each of the container's local networks. The addresses remain
    /// allocated until released.
    pub(crate) async fn assign_addresses(
        &self,
        id: &str,
        settings: &mut ContainerSettings,
    ) -> Result<()> {
        let networks = self.local_networks(settings);
        let sandbox_id = Self::sandbox_id(id);

        for endpoint in &mut settings.endpoints {
            let Some(network) = networks.get(&endpoint.network) else { continue };

            self.validate_static_ipv6(id, network, endpoint)?;

            let (request, avoid) = match endpoint.address.or(endpoint.static_ipv4) {
                Some(address) => (AddressRequest::Static(address), Vec::new()),
                None if settings.is_confined => (AddressRequest::Isolated, Vec::new()),
                None => (AddressRequest::Dynamic, self.static_addresses(network)),
            };
            let allocation = self.sandboxes().allocate_address_avoiding(
                &network.id,
                &sandbox_id,
                request,
                avoid,
            );
            endpoint.address = Some(allocation.await?);
        }
        Ok(())
    }

    /// Returns the static addresses of all containers in a network. They are reserved even while
    /// their containers are stopped, so that the start order does not matter.
    fn static_addresses(&self, network: &Network) -> Vec<Ipv4Addr> {
        let containers = self.list_standalone();
        let endpoints =
            containers.iter().flat_map(|other| NetworkMembership::from_container(other).endpoints);
        let in_network = endpoints.filter(|endpoint| endpoint.refers_to(network));
        in_network.filter_map(|endpoint| endpoint.static_ipv4).collect()
    }

    /// Validates the container's static addresses and aliases. Networks that do not exist yet are
    /// skipped.
    pub(crate) fn validate_endpoints(&self, settings: &ContainerSettings) -> Result<()> {
        let invalid =
            |reason: &str| ContainersError::Invalid(format!("invalid endpoint settings: {reason}"));
        for endpoint in &settings.endpoints {
            let Ok(network) = self.network(&endpoint.network) else {
                if let Ok(config) = self.sandboxes().network_config(&endpoint.network)
                    && [&config.id, &config.options.name].contains(&&endpoint.network)
                {
                    return Err(invalid("cannot create endpoint on configuration-only network"));
                }
                continue;
            };

            if let Some(address) = endpoint.static_ipv4 {
                network.validate_static_address(address)?;
            }
            if endpoint.mac.is_some() && !network.has_own_macs() {
                return Err(invalid(
                    "ipvlan and macvlan passthru interfaces do not support custom mac address \
                     assignment",
                ));
            }
            if network.is_default() && !endpoint.aliases.is_empty() {
                return Err(invalid(
                    "network-scoped alias is supported only for containers in user defined \
                     networks",
                ));
            }
        }
        Ok(())
    }

    /// Validates that the static IPv6 address is in the network's subnet and is not in use.
    fn validate_static_ipv6(&self, id: &str, network: &Network, endpoint: &Endpoint) -> Result<()> {
        let Some(address) = endpoint.static_ipv6 else { return Ok(()) };

        // If IPv6 is off, Docker 28 accepts an address of the requested subnet, and does not use it.
        let requested = network.request.subnets.keys().filter_map(|text| text.parse().ok());
        let mut subnets = network.subnet6.into_iter().chain(requested);
        if !subnets.any(|subnet| subnet.contains(&address)) {
            let message =
                format!("address {address} is not in an IPv6 subnet of network {}", network.name);
            return Err(ContainersError::Invalid(message));
        }

        for (other, peer) in self.attached_containers(&network.id) {
            if other.id != id && peer.ipv6_address(network) == Some(address) {
                let message = format!("address {address} is in use by {}", other.name);
                return Err(ContainersError::Invalid(message));
            }
        }
        Ok(())
    }

    /// Returns the port mappings to publish for the container.
    pub(crate) async fn ports_to_publish(
        &self,
        container: &ContainerState,
        settings: &ContainerSettings,
    ) -> Vec<PortRange> {
        let Some(gateway) = self.gateway_endpoint(settings) else { return Vec::new() };
        // As in Docker, a container on a LAN exposes all of its ports at its own address instead.
        if self.endpoint_network(gateway).is_some_and(|network| network.lan.is_some()) {
            return Vec::new();
        }

        let mut ports = settings.ports.clone();
        if settings.publish_all {
            let mut mapped: HashSet<_> =
                ports.iter().map(|p| (p.target, p.protocol.name())).collect();
            for (target, protocol) in self.exposed_ports(container).await {
                if mapped.insert((target, protocol.name())) {
                    ports.push(PortRange { host_ip: None, published: (0, 0), target, protocol });
                }
            }
        }

        let default_ip =
            self.endpoint_network(gateway).and_then(|network| network.bridge.host_binding);
        for port in &mut ports {
            port.host_ip = port.host_ip.or(default_ip);
        }
        ports
    }

    /// Returns the endpoint that carries the default route and the published ports.
    pub(crate) fn gateway_endpoint<'a>(
        &self,
        settings: &'a ContainerSettings,
    ) -> Option<&'a Endpoint> {
        let external = settings.endpoints.iter().filter(|endpoint| self.is_external(endpoint));
        // Unlike `max_by_key`, this selects the first of several endpoints with the same priority.
        external.min_by_key(|endpoint| Reverse(endpoint.interface.gateway_priority))
    }

    fn is_external(&self, endpoint: &Endpoint) -> bool {
        match &endpoint.cluster {
            Some(network) => endpoint.address.is_some() && !network.is_internal,
            None => self.network(&endpoint.network).is_ok_and(|network| network.is_external()),
        }
    }

    /// Returns the local network of an endpoint, or `None` for a cluster network.
    pub(crate) fn endpoint_network(&self, endpoint: &Endpoint) -> Option<Network> {
        if endpoint.cluster.is_some() {
            return None;
        }
        self.network(&endpoint.network).ok()
    }

    /// Returns the configuration of a container's sandbox.
    pub(crate) fn sandbox_config(
        &self,
        settings: &ContainerSettings,
        ports: Vec<PortRange>,
    ) -> SandboxConfig {
        SandboxConfig {
            attachments: self.data_plane_attachments(settings),
            ports,
            confined: settings.is_confined,
            ..SandboxConfig::default()
        }
    }

    /// Converts the container's endpoints to data plane attachments.
    pub(crate) fn data_plane_attachments(&self, settings: &ContainerSettings) -> Vec<Attachment> {
        settings
            .endpoints
            .iter()
            .filter_map(|endpoint| self.data_plane_attachment(endpoint))
            .collect()
    }

    /// Returns `None` if the endpoint has no address.
    fn data_plane_attachment(&self, endpoint: &Endpoint) -> Option<Attachment> {
        let address = endpoint.address?;
        let network_id = match &endpoint.cluster {
            Some(network) => network.id.clone(),
            None => format!("{NODE_LOCAL_PREFIX}{}", endpoint.network),
        };
        let network = self.endpoint_network(endpoint);
        let lan = network.as_ref().and_then(|network| network.lan_network(address));
        let has_ipv6 = network.as_ref().is_some_and(|network| network.subnet6.is_some());

        let mut interface = endpoint.interface.clone();
        if interface.name == InterfaceName::Default
            && let Some(prefix) = network.and_then(|network| network.bridge.interface_prefix)
        {
            interface.name = InterfaceName::Prefix(prefix);
        }

        let static_ipv6 = endpoint.static_ipv6.filter(|_| has_ipv6).map(IpAddr::V6);
        let extra = endpoint.link_local.iter().copied().chain(static_ipv6).collect();
        Some(Attachment {
            network_id,
            address: IpAddr::V4(address),
            mac: endpoint.mac,
            extra,
            interface,
            lan,
            dynamic: false,
        })
    }
}
