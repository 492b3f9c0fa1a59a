//! Container networks and ports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::wire::objects;

objects! {
    /// `NetworkSettings` of an inspect response. The address fields repeat the default bridge
    /// endpoint for older clients.
    pub struct NetworkSettings {
        bridge: String,
        sandbox_id: String as "SandboxID",
        sandbox_key: String,
        /// Host bindings by container port, such as `80/tcp`. `None` if the port is exposed but not
        /// published.
        ports: BTreeMap<String, Option<Vec<PortBinding>>>,
        hairpin_mode: bool,
        link_local_ipv6_address: String as "LinkLocalIPv6Address",
        link_local_ipv6_prefix_len: u8 as "LinkLocalIPv6PrefixLen",
        secondary_ip_addresses: () as "SecondaryIPAddresses",
        secondary_ipv6_addresses: () as "SecondaryIPv6Addresses",
        endpoint_id: String as "EndpointID",
        gateway: String,
        global_ipv6_address: String as "GlobalIPv6Address",
        global_ipv6_prefix_len: u8 as "GlobalIPv6PrefixLen",
        ip_address: String as "IPAddress",
        ip_prefix_len: u8 as "IPPrefixLen",
        ipv6_gateway: String as "IPv6Gateway",
        mac_address: String,
        /// Endpoints by network name.
        networks: BTreeMap<String, EndpointSettings>,
    }

    /// Subset of [`NetworkSettings`] in a list entry.
    pub struct SummaryNetworkSettings {
        networks: BTreeMap<String, EndpointSettings>,
    }

    /// Attachment of a container to a network.
    pub struct EndpointSettings {
        ipam_config: Option<EndpointIpamConfig> as "IPAMConfig",
        links: Option<Vec<String>>,
        aliases: Option<Vec<String>>,
        mac_address: String,
        driver_opts: Option<BTreeMap<String, String>>,
        gw_priority: i32,
        network_id: String as "NetworkID",
        endpoint_id: String as "EndpointID",
        gateway: String,
        ip_address: String as "IPAddress",
        ip_prefix_len: u8 as "IPPrefixLen",
        ipv6_gateway: String as "IPv6Gateway",
        global_ipv6_address: String as "GlobalIPv6Address",
        global_ipv6_prefix_len: u8 as "GlobalIPv6PrefixLen",
        dns_names: Option<Vec<String>> as "DNSNames",
    }
}

/// Static addresses of an endpoint.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointIpamConfig {
    #[serde(rename = "IPv4Address", skip_serializing_if = "String::is_empty")]
    pub ipv4_address: String,
    #[serde(rename = "IPv6Address", skip_serializing_if = "String::is_empty")]
    pub ipv6_address: String,
    #[serde(rename = "LinkLocalIPs", skip_serializing_if = "Vec::is_empty")]
    pub link_local_ips: Vec<String>,
}

objects! {
    /// Host address of a published port.
    pub struct PortBinding {
        host_ip: String,
        /// Port number. A request may also specify a range, or an empty string for any free port.
        host_port: String,
    }

    /// Exposed or published port in a list entry.
    pub struct Port {
        ip: String as "IP" [omitempty],
        private_port: u32,
        public_port: Option<u32> [omitempty],
        protocol: String as "Type",
    }
}
