//! Builds the `EndpointSettings` of a container's attachment to a network.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use swarm_docker_types::container::{EndpointIpamConfig, EndpointSettings};
use swarm_docker_types::non_empty;
use swarm_engine::{ContainerState, Phase};
use swarm_sandbox::network::{Ipv6Subnet, predefined_network_id};
use swarm_standalone::host_config::Endpoint as EndpointConfig;

/// Endpoints keyed by network name.
#[derive(Debug, Default)]
pub struct Networks(pub Vec<(String, Endpoint)>);

impl Networks {
    /// Clears the fields that Docker fills in when a container first starts.
    pub fn into_unresolved(mut self) -> Self {
        for (_, Endpoint(settings)) in &mut self.0 {
            settings.network_id.clear();
            settings.dns_names = None;
        }
        self
    }

    pub fn into_settings(self) -> BTreeMap<String, EndpointSettings> {
        self.0.into_iter().map(|(name, endpoint)| (name, endpoint.0)).collect()
    }
}

/// Builder for [`EndpointSettings`].
#[derive(Debug, Clone, Default)]
pub struct Endpoint(EndpointSettings);

impl Endpoint {
    /// Creates an endpoint. Endpoints have no separate ID, so the container ID is used.
    pub fn new(network: &str, container: &str) -> Self {
        Self(EndpointSettings {
            network_id: network.to_owned(),
            endpoint_id: container.to_owned(),
            ..EndpointSettings::default()
        })
    }

    /// Sets the current IPv4 address and prefix length, and derives the MAC address. Without an
    /// address, the endpoint is inactive and its ID is cleared.
    pub fn with_ipv4(mut self, address: Option<Ipv4Addr>, prefix: Option<u8>) -> Self {
        self.0.ip_prefix_len = prefix.unwrap_or(0);
        match address {
            Some(address) => {
                self.0.ip_address = address.to_string();
                self.0.mac_address = mac_from_ip(address);
            }
            None => self.0.endpoint_id = String::new(),
        }
        self
    }

    /// Clears the MAC address if the interface uses that of its parent.
    pub fn with_own_mac(mut self, has_own_mac: bool) -> Self {
        if !has_own_mac {
            self.0.mac_address.clear();
        }
        self
    }

    pub fn with_gateway(mut self, gateway: Option<Ipv4Addr>) -> Self {
        self.0.gateway = gateway.map(|gateway| gateway.to_string()).unwrap_or_default();
        self
    }

    /// Creates the endpoint of a container on the `host` or `none` network.
    pub fn predefined(network: &str, container: &ContainerState) -> Self {
        let endpoint_id = if container.phase == Phase::Running { &container.id } else { "" };
        Self::new(&predefined_network_id(network), endpoint_id)
    }

    /// Sets the static IPv4 address.
    pub fn with_static_ip(mut self, address: Option<Ipv4Addr>) -> Self {
        self.0.ipam_config = address.map(|address| EndpointIpamConfig {
            ipv4_address: address.to_string(),
            ..EndpointIpamConfig::default()
        });
        self
    }

    /// Applies the user-specified endpoint configuration.
    pub fn with_config(mut self, config: &EndpointConfig) -> Self {
        let ipam = EndpointIpamConfig {
            ipv4_address: config.static_ipv4.map(|ip| ip.to_string()).unwrap_or_default(),
            ipv6_address: config.static_ipv6.map(|ip| ip.to_string()).unwrap_or_default(),
            link_local_ips: config.link_local.iter().map(ToString::to_string).collect(),
        };
        self.0.ipam_config = Some(ipam).filter(|ipam| *ipam != EndpointIpamConfig::default());

        self.0.gw_priority = config.interface.gateway_priority;
        self.0.driver_opts = non_empty(config.options.clone());
        if let Some(mac) = config.mac {
            self.0.mac_address = mac.map(|byte| format!("{byte:02x}")).join(":");
        }
        self.with_links(&config.links)
    }

    /// Sets the current IPv6 address, prefix length and gateway.
    pub fn with_ipv6(mut self, address: Option<Ipv6Addr>, subnet: Option<Ipv6Subnet>) -> Self {
        if let (Some(address), Some(Ipv6Subnet { subnet, gateway })) = (address, subnet) {
            self.0.global_ipv6_address = address.to_string();
            self.0.global_ipv6_prefix_len = subnet.prefix_len();
            self.0.ipv6_gateway = gateway.to_string();
        }
        self
    }

    fn with_links(mut self, links: &[(String, String)]) -> Self {
        let formatted =
            links.iter().map(|(other, name)| format!("{other}:{name}")).collect::<Vec<_>>();
        self.0.links = non_empty(formatted);
        self
    }

    /// Sets the configured aliases and the full list of DNS names.
    pub fn with_names(mut self, aliases: &[String], dns_names: &[String]) -> Self {
        self.0.aliases = non_empty(aliases.to_vec());
        self.0.dns_names = non_empty(dns_names.to_vec());
        self
    }
}

/// Derives the MAC address from an IPv4 address.
pub fn mac_from_ip(address: Ipv4Addr) -> String {
    let [a, b, c, d] = address.octets();
    format!("02:42:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn networks_serialize_by_name_with_all_docker_keys() {
        let address = Some(Ipv4Addr::new(172, 17, 0, 2));
        let endpoint =
            Endpoint::new("n", "c").with_ipv4(address, Some(16)).with_names(&[], &["a".into()]);
        let value = json!(Networks(vec![("bridge".into(), endpoint)]).into_settings());
        let value = &value["bridge"];
        assert_eq!(value.as_object().unwrap().len(), 15);
        assert_eq!(
            (&value["MacAddress"], &value["Aliases"]),
            (&json!("02:42:ac:11:00:02"), &json!(null))
        );
        assert_eq!((&value["DNSNames"], &value["DriverOpts"]), (&json!(["a"]), &json!(null)));
    }
}
