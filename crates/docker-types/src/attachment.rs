//! Network information embedded in services and tasks. The store holds plain addresses and network IDs, whereas Docker
//! reports addresses in CIDR notation and embeds the full network in each task attachment.

use std::collections::HashMap;

use ipnet::Ipv4Net;
use serde_json::{Value, json};
use swarm_api::{Network, NetworkAttachment, VirtualIp};

use crate::{ObjectBuilder, map_to_json, object_header};

/// Index of networks by ID, with precomputed JSON.
#[derive(Debug, Default)]
pub struct Networks(HashMap<String, NetworkEntry>);

#[derive(Debug)]
struct NetworkEntry {
    subnets: Vec<Ipv4Net>,
    json: Value,
}

impl Networks {
    /// Builds the index from a list of networks.
    pub fn new(networks: &[Network]) -> Self {
        let to_entry = |network: &Network| {
            let entry =
                NetworkEntry { subnets: network.subnets(), json: embedded_network(network) };
            (network.id.clone(), entry)
        };
        Self(networks.iter().map(to_entry).collect())
    }

    /// Converts a service's virtual IP. Returns `None` if the network is unknown, for example because it was just removed.
    pub(crate) fn virtual_ip(&self, ip: &VirtualIp) -> Option<Value> {
        let address = self.0.get(&ip.network_id)?.to_cidr(&ip.address)?;
        Some(json!({"NetworkID": ip.network_id, "Addr": address}))
    }

    /// Converts a task's network attachment.
    pub(crate) fn attachment(&self, attachment: &NetworkAttachment) -> Option<Value> {
        let entry = self.0.get(&attachment.network_id)?;
        let addresses: Vec<String> = entry.to_cidr(&attachment.address).into_iter().collect();
        let object = ObjectBuilder::default()
            .set("Network", entry.json.clone())
            .set_non_empty("Aliases", attachment.aliases.clone())
            .set_non_empty("Addresses", addresses);
        Some(object.build())
    }
}

impl NetworkEntry {
    /// Appends the prefix length of the subnet that contains `address`.
    fn to_cidr(&self, address: &str) -> Option<String> {
        let address: std::net::Ipv4Addr = address.parse().ok()?;
        let subnet = self.subnets.iter().find(|subnet| subnet.contains(&address))?;
        Some(format!("{address}/{}", subnet.prefix_len()))
    }
}

/// Converts a network to the format used in task attachments, which differs from the network list format.
fn embedded_network(network: &Network) -> Value {
    let spec = network.spec.clone().unwrap_or_default();
    let annotations = spec.annotations.unwrap_or_default();
    let driver = spec.driver.as_str();
    let spec = ObjectBuilder::default()
        .set("Name", annotations.name)
        .set("Labels", map_to_json(&annotations.labels))
        .set("DriverConfiguration", ObjectBuilder::default().set_non_empty("Name", driver).build())
        .set_non_empty("IPv6Enabled", spec.ipv6)
        .set_non_empty("Internal", spec.internal)
        .set_non_empty("Attachable", spec.attachable)
        .set_non_empty("Ingress", spec.ingress)
        .set("IPAMOptions", json!({"Driver": {"Name": "default"}}))
        .set("Scope", "swarm")
        .build();
    let subnet = |(index, subnet): (usize, Ipv4Net)| {
        let gateway = if index == 0 { network.gateway.as_str() } else { "" };
        ObjectBuilder::default()
            .set("Subnet", subnet.to_string())
            .set_non_empty("Gateway", gateway)
            .build()
    };
    let subnets: Vec<Value> = network.subnets().into_iter().enumerate().map(subnet).collect();
    object_header(&network.id, network.meta.as_ref())
        .set("Spec", spec)
        .set("DriverState", json!({"Name": driver}))
        .set("IPAMOptions", json!({"Driver": {"Name": "default"}, "Configs": subnets}))
        .build()
}

#[cfg(test)]
mod tests {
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
            networks
                .virtual_ip(&VirtualIp { network_id: network_id.into(), address: address.into() })
        };
        assert_eq!(ip("n1", "10.0.1.7").unwrap()["Addr"], "10.0.1.7/24");
        assert_eq!(ip("n1", "10.9.1.7").unwrap()["Addr"], "10.9.1.7/16");
        assert_eq!((ip("n2", "10.0.1.7"), ip("n1", "")), (None, None));
        let attachment = NetworkAttachment {
            network_id: "n1".into(),
            address: "10.0.1.8".into(),
            ..NetworkAttachment::default()
        };
        let actual = networks.attachment(&attachment).unwrap();
        assert_eq!(actual["Addresses"], json!(["10.0.1.8/24"]));
        assert_eq!(actual["Network"]["IPAMOptions"]["Configs"][1]["Subnet"], "10.9.0.0/16");
    }
}
