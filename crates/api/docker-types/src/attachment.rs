//! Network information embedded in services and tasks. The store holds plain addresses and network
//! IDs, whereas Docker reports addresses in CIDR notation and embeds the full network in each task
//! attachment.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/cluster/convert/network.go>.

use std::collections::HashMap;

use ipnet::Ipv4Net;
use swarm_api::{self as api, Network};

use crate::header::{DriverName, Header};
use crate::wire::{StringMap, objects};

objects! {
    /// The virtual IP of a service on one network.
    pub struct VirtualIp {
        network_id: String as "NetworkID",
        addr: String,
    }

    /// The attachment of a task to a network.
    pub struct NetworkAttachment {
        network: EmbeddedNetwork,
        aliases: Vec<String> [omitempty],
        addresses: Vec<String> [omitempty],
    }

    /// A network in a task attachment, which differs from the format of the network list.
    pub struct EmbeddedNetwork {
        #[serde(flatten)]
        header: Header,
        spec: NetworkSpec,
        driver_state: DriverName,
        ipam_options: IpamOptions as "IPAMOptions",
    }

    /// The settings of an [`EmbeddedNetwork`].
    pub struct NetworkSpec {
        name: String,
        labels: StringMap,
        driver_configuration: DriverName,
        ipv6_enabled: bool as "IPv6Enabled" [omitempty],
        internal: bool [omitempty],
        attachable: bool [omitempty],
        ingress: bool [omitempty],
        ipam_options: IpamOptions as "IPAMOptions",
        scope: String,
    }

    /// The address management of an [`EmbeddedNetwork`].
    pub struct IpamOptions {
        driver: DriverName,
        configs: Option<Vec<IpamConfig>> [omitempty],
    }

    /// A subnet of an [`EmbeddedNetwork`].
    pub struct IpamConfig {
        subnet: String,
        gateway: String [omitempty],
    }
}

/// Index of networks by ID, with precomputed JSON.
#[derive(Debug, Default)]
pub struct Networks(HashMap<String, NetworkEntry>);

#[derive(Debug)]
struct NetworkEntry {
    subnets: Vec<Ipv4Net>,
    json: EmbeddedNetwork,
}

impl Networks {
    /// Builds the index from a list of networks.
    pub fn new(networks: &[Network]) -> Self {
        let mut index = HashMap::new();
        for network in networks {
            let entry =
                NetworkEntry { subnets: network.subnets(), json: embedded_network(network) };
            index.insert(network.id.clone(), entry);
        }
        Self(index)
    }

    /// Converts a service's virtual IP. Returns `None` if the network is unknown, for example
    /// because it was just removed.
    pub(crate) fn virtual_ip(&self, ip: &api::VirtualIp) -> Option<VirtualIp> {
        let address = self.0.get(&ip.network_id)?.to_cidr(&ip.address)?;
        Some(VirtualIp { network_id: ip.network_id.clone(), addr: address })
    }

    /// Converts a task's network attachment.
    pub(crate) fn attachment(
        &self,
        attachment: &api::NetworkAttachment,
    ) -> Option<NetworkAttachment> {
        let entry = self.0.get(&attachment.network_id)?;
        Some(NetworkAttachment {
            network: entry.json.clone(),
            aliases: attachment.aliases.clone(),
            addresses: entry.to_cidr(&attachment.address).into_iter().collect(),
        })
    }
}

impl NetworkEntry {
    /// Appends the prefix length of the subnet that contains `address`.
    fn to_cidr(&self, address: &str) -> Option<String> {
        let address: std::net::Ipv4Addr = address.parse().ok()?;

        // Only the node knows the subnet of a network that is configured per node.
        if self.subnets.is_empty() {
            return Some(Ipv4Net::from(address).to_string());
        }

        let subnet = self.subnets.iter().find(|subnet| subnet.contains(&address))?;
        Some(format!("{address}/{}", subnet.prefix_len()))
    }
}

fn embedded_network(network: &Network) -> EmbeddedNetwork {
    let spec = network.spec.clone().unwrap_or_default();
    let api::Annotations { name, labels } = spec.annotations.unwrap_or_default();
    let default_driver = DriverName { name: "default".into() };

    // The stored gateway belongs to the first subnet.
    let mut subnets = Vec::new();
    for (index, subnet) in network.subnets().into_iter().enumerate() {
        let gateway = if index == 0 { network.gateway.clone() } else { String::new() };
        subnets.push(IpamConfig { subnet: subnet.to_string(), gateway });
    }

    EmbeddedNetwork {
        header: Header::new(&network.id, network.meta.as_ref()),
        spec: NetworkSpec {
            name,
            labels,
            driver_configuration: DriverName { name: spec.driver.clone() },
            ipv6_enabled: spec.ipv6,
            internal: spec.internal,
            attachable: spec.attachable,
            ingress: spec.ingress,
            ipam_options: IpamOptions { driver: default_driver.clone(), configs: None },
            scope: "swarm".into(),
        },
        driver_state: DriverName { name: spec.driver },
        ipam_options: IpamOptions { driver: default_driver, configs: Some(subnets) },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn addresses_use_prefix_of_containing_subnet() {
        let network = Network {
            id: "n1".into(),
            subnet: "10.0.1.0/24".into(),
            gateway: "10.0.1.1".into(),
            extra_subnets: vec!["10.9.0.0/16".into()],
            ..Network::default()
        };
        let networks = Networks::new(&[network]);
        let ip = |network_id: &str, address: &str| {
            networks.virtual_ip(&api::VirtualIp {
                network_id: network_id.into(),
                address: address.into(),
            })
        };
        assert_eq!(ip("n1", "10.0.1.7").unwrap().addr, "10.0.1.7/24");
        assert_eq!(ip("n1", "10.9.1.7").unwrap().addr, "10.9.1.7/16");
        assert_eq!((ip("n2", "10.0.1.7"), ip("n1", "")), (None, None));
        let attachment = api::NetworkAttachment {
            network_id: "n1".into(),
            address: "10.0.1.8".into(),
            ..Default::default()
        };
        let actual = json!(networks.attachment(&attachment).unwrap());
        assert_eq!(actual["Addresses"], json!(["10.0.1.8/24"]));
        assert_eq!(actual["Network"]["IPAMOptions"]["Configs"][1]["Subnet"], "10.9.0.0/16");
    }
}
