//! `EndpointSettings`: a container's attachment to a network. Serialized without an intermediate JSON value, because
//! container lists can be long.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::ser::{Serialize, Serializer};
use swarm_standalone::host_config::Endpoint as EndpointConfig;
use swarm_standalone::network::Ipv6Subnet;

/// Endpoints keyed by network name.
#[derive(Debug, Default)]
pub struct Networks(pub Vec<(String, Endpoint)>);

impl Serialize for Networks {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, endpoint)| (name, endpoint)))
    }
}

/// Static addresses of an endpoint.
#[derive(Debug, Clone, Default, PartialEq, serde::Serialize)]
struct IpamConfig {
    #[serde(rename = "IPv4Address", skip_serializing_if = "Option::is_none")]
    address: Option<Ipv4Addr>,
    #[serde(rename = "IPv6Address", skip_serializing_if = "Option::is_none")]
    address6: Option<Ipv6Addr>,
    #[serde(rename = "LinkLocalIPs", skip_serializing_if = "Vec::is_empty")]
    link_local: Vec<IpAddr>,
}

/// Docker's `EndpointSettings` object.
#[derive(Debug, Clone, Default, serde::Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Endpoint {
    #[serde(rename = "IPAMConfig")]
    ipam_config: Option<IpamConfig>,
    links: Option<Vec<String>>,
    aliases: Option<Vec<String>>,
    mac_address: String,
    driver_opts: Option<BTreeMap<String, String>>,
    gw_priority: u8,
    #[serde(rename = "NetworkID")]
    network: String,
    #[serde(rename = "EndpointID")]
    id: String,
    gateway: String,
    #[serde(rename = "IPAddress")]
    address: String,
    #[serde(rename = "IPPrefixLen")]
    prefix: u8,
    #[serde(rename = "IPv6Gateway")]
    gateway6: String,
    #[serde(rename = "GlobalIPv6Address")]
    address6: String,
    #[serde(rename = "GlobalIPv6PrefixLen")]
    prefix6: u8,
    #[serde(rename = "DNSNames")]
    dns_names: Option<Vec<String>>,
}

impl Endpoint {
    /// Creates an endpoint. Endpoints have no separate ID, so the container ID is used.
    pub fn new(network: &str, container: &str) -> Self {
        Self { network: network.to_owned(), id: container.to_owned(), ..Self::default() }
    }

    pub fn network_id(&self) -> &str {
        &self.network
    }

    /// Sets the current IPv4 address and prefix length, and derives the MAC address. Without an address, the endpoint is
    /// inactive and its ID is cleared.
    pub fn with_ipv4(mut self, address: Option<Ipv4Addr>, prefix: Option<u8>) -> Self {
        self.prefix = prefix.unwrap_or(0);
        match address {
            Some(address) => {
                self.address = address.to_string();
                self.mac_address = mac_from_ip(address);
            }
            None => self.id = String::new(),
        }
        self
    }

    pub fn with_gateway(mut self, gateway: Option<Ipv4Addr>) -> Self {
        self.gateway = gateway.map(|gateway| gateway.to_string()).unwrap_or_default();
        self
    }

    /// Sets the static IPv4 address.
    pub fn with_static_ip(mut self, address: Option<Ipv4Addr>) -> Self {
        self.ipam_config = address.map(|_| IpamConfig { address, ..IpamConfig::default() });
        self
    }

    /// Applies the user-specified endpoint configuration.
    pub fn with_config(mut self, config: &EndpointConfig) -> Self {
        let ipam = IpamConfig {
            address: config.static_ipv4,
            address6: config.static_ipv6,
            link_local: config.link_local.clone(),
        };
        self.ipam_config = Some(ipam).filter(|ipam| *ipam != IpamConfig::default());
        self.driver_opts = Some(config.options.clone()).filter(|options| !options.is_empty());
        if let Some(mac) = config.mac {
            self.mac_address = mac.map(|byte| format!("{byte:02x}")).join(":");
        }
        self.with_links(&config.links)
    }

    /// Sets the current IPv6 address, prefix length and gateway.
    pub fn with_ipv6(mut self, address: Option<Ipv6Addr>, subnet: Option<Ipv6Subnet>) -> Self {
        if let (Some(address), Some(Ipv6Subnet { subnet, gateway })) = (address, subnet) {
            self.address6 = address.to_string();
            self.prefix6 = subnet.prefix_len();
            self.gateway6 = gateway.to_string();
        }
        self
    }

    fn with_links(mut self, links: &[(String, String)]) -> Self {
        let formatted =
            links.iter().map(|(other, name)| format!("{other}:{name}")).collect::<Vec<_>>();
        self.links = Some(formatted).filter(|links| !links.is_empty());
        self
    }

    /// Sets the configured aliases and the full list of DNS names.
    pub fn with_names(mut self, aliases: &[String], dns_names: &[String]) -> Self {
        let non_empty = |names: &[String]| Some(names.to_vec()).filter(|names| !names.is_empty());
        (self.aliases, self.dns_names) = (non_empty(aliases), non_empty(dns_names));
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
        let value = json!(Networks(vec![("bridge".into(), endpoint)]));
        let value = &value["bridge"];
        assert_eq!(value.as_object().unwrap().len(), 15);
        assert_eq!(
            (&value["MacAddress"], &value["Aliases"]),
            (&json!("02:42:ac:11:00:02"), &json!(null))
        );
        assert_eq!((&value["DNSNames"], &value["DriverOpts"]), (&json!(["a"]), &json!(null)));
    }
}
