//! Counts the addresses of a network's subnets that are in use.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use swarm_api::Network;
use swarm_api::network::subnet;

use super::members::static_ipv6;
use super::{IpamConfig, Members, ipam_configs};

/// The state of a network that changes with its members.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkStatus {
    #[serde(rename = "IPAM")]
    pub ipam: IpamStatus,
}

/// The address usage of a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IpamStatus {
    /// Keyed by the subnet in CIDR notation.
    pub subnets: BTreeMap<String, SubnetStatus>,
}

/// The address usage of a subnet.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubnetStatus {
    /// Includes the network address, the broadcast address, the gateway and reserved addresses.
    #[serde(rename = "IPsInUse")]
    pub ips_in_use: u64,
    /// Unused addresses in the subnet's `IPRange`, or else in all of it. Saturates for IPv6.
    #[serde(rename = "DynamicIPsAvailable")]
    pub dynamic_ips_available: u64,
}

impl NetworkStatus {
    /// Counts the `assigned` addresses of the members. A dual-stack member also has the IPv6 address
    /// that is derived from its IPv4 address.
    pub fn new(network: &Network, assigned: impl IntoIterator<Item = IpAddr>) -> Self {
        let mut used = BTreeSet::new();
        for address in assigned {
            if let (IpAddr::V4(address), Some(subnet6)) = (address, network.ipv6_subnet()) {
                used.insert(IpAddr::V6(subnet::derive_ipv6(subnet6, address)));
            }
            used.insert(address);
        }

        let mut subnets = BTreeMap::new();
        for config in ipam_configs(network) {
            if let Ok(subnet) = config.subnet.parse() {
                subnets.insert(config.subnet.clone(), subnet_status(subnet, &config, used.clone()));
            }
        }
        Self { ipam: IpamStatus { subnets } }
    }
}

fn subnet_status(subnet: IpNet, config: &IpamConfig, mut used: BTreeSet<IpAddr>) -> SubnetStatus {
    let reserved = config.auxiliary_addresses.values().chain([&config.gateway]);
    used.extend(reserved.filter_map(|text| text.parse::<IpAddr>().ok()));
    used.insert(subnet.network());
    if let IpNet::V4(subnet) = subnet {
        used.insert(subnet.broadcast().into());
    }
    let used_in = |net: IpNet| used.iter().filter(|address| net.contains(*address)).count() as u128;

    let range: IpNet = config.ip_range.parse().unwrap_or(subnet);
    let host_bits = range.max_prefix_len() - range.prefix_len();
    let size = 1_u128.checked_shl(host_bits.into()).unwrap_or(u128::MAX);
    SubnetStatus {
        ips_in_use: used_in(subnet).try_into().unwrap_or(u64::MAX),
        dynamic_ips_available: (size - used_in(range)).try_into().unwrap_or(u64::MAX),
    }
}

/// Returns the addresses of the nodes, virtual IPs and tasks on a swarm-scoped network.
pub fn cluster_addresses(network: &Network, members: &Members<'_>) -> Vec<IpAddr> {
    // Pairs of a network ID and an address.
    let mut assigned = Vec::new();
    for attachment in members.nodes.iter().flat_map(|node| &node.attachments) {
        assigned.push((&attachment.network_id, &attachment.address));
    }
    for endpoint in members.services.iter().filter_map(|service| service.endpoint.as_ref()) {
        assigned.extend(endpoint.virtual_ips.iter().map(|vip| (&vip.network_id, &vip.address)));
    }

    let mut addresses = Vec::new();
    for task in members.tasks.iter().filter(|task| !task.is_terminal()) {
        assigned.extend(task.networks.iter().map(|entry| (&entry.network_id, &entry.address)));
        addresses.extend(static_ipv6(network, task).map(IpAddr::V6));
    }

    assigned.retain(|(network_id, _)| **network_id == network.id);
    addresses.extend(assigned.iter().filter_map(|(_, text)| text.parse::<IpAddr>().ok()));
    addresses
}

#[cfg(test)]
mod tests {
    use swarm_api::NetworkSpec;

    use super::*;

    #[test]
    fn counts_reserved_addresses_and_only_the_range_as_available() {
        let config = swarm_api::IpamConfig {
            subnet: "10.0.1.0/24".into(),
            ip_range: "10.0.1.128/25".into(),
            reserved: [("router".to_owned(), "10.0.1.130".to_owned())].into(),
            ..Default::default()
        };
        let network = Network {
            spec: Some(NetworkSpec { ipam: vec![config], ..NetworkSpec::default() }),
            subnet: "10.0.1.0/24".into(),
            gateway: "10.0.1.1".into(),
            subnet6: "fd00::/48".into(),
            ..Network::default()
        };
        let assigned = ["10.0.1.9", "10.0.1.129", "10.0.1.129"].map(|text| text.parse().unwrap());

        let subnets = NetworkStatus::new(&network, assigned).ipam.subnets;

        let counts = |key: &str| (subnets[key].ips_in_use, subnets[key].dynamic_ips_available);
        assert_eq!(counts("10.0.1.0/24"), (6, 125));
        assert_eq!(counts("fd00::/48"), (3, u64::MAX));
    }
}
