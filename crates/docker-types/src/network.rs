//! Network JSON.

mod members;

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde_json::{Map, Value, json};
use swarm_api::{Network, Task, subnet};

pub use members::{Members, peers, verbose};

use crate::time::rfc3339_or_zero;
use crate::{ObjectBuilder, map_to_json};

/// Driver option that Docker uses to report an overlay network's VXLAN IDs.
const VXLAN_IDS_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// Converts a network to the `network inspect` format.
pub fn network(network: &Network) -> Value {
    let spec = network.spec.clone().unwrap_or_default();
    let annotations = spec.annotations.unwrap_or_default();
    let created = network.meta.as_ref().and_then(|m| m.created_at.as_ref());
    let is_local = network.scope() == "local";
    // These node-local drivers do not allocate addresses.
    let has_no_ipam = matches!(spec.driver.as_str(), "host" | "null");
    let subnets = if has_no_ipam { Value::Null } else { ipam(network) };
    let mut options = spec.driver_opts;
    if network.vni != 0 {
        options.insert(VXLAN_IDS_OPTION.into(), network.vni.to_string());
    }
    ObjectBuilder::default()
        .set("Name", annotations.name)
        .set("Id", network.id.as_str())
        .set("Created", rfc3339_or_zero(created))
        .set("Scope", network.scope())
        .set("Driver", spec.driver)
        .set("EnableIPv4", true)
        .set("EnableIPv6", spec.ipv6)
        .set("IPAM", json!({"Driver": "default", "Options": null, "Config": subnets}))
        .set("Internal", spec.internal)
        .set("Attachable", spec.attachable)
        .set("Ingress", spec.ingress)
        .set("ConfigFrom", json!({"Network": ""}))
        .set("ConfigOnly", false)
        // The Docker API server fills in this field for swarm-scoped networks; see `containers`.
        .set("Containers", if is_local { json!({}) } else { Value::Null })
        .set("Encrypted", network.is_encrypted())
        .set_non_empty("VNI", network.vni)
        .set("Options", map_to_json(&options))
        .set("Labels", map_to_json(&annotations.labels))
        .build()
}

/// Returns the IPAM config for each allocated subnet, including the requested options.
fn ipam(network: &Network) -> Value {
    let requested = network.spec.as_ref().map_or(&[][..], |s| &s.ipam);
    let mut subnets = vec![(network.subnet.as_str(), network.gateway.as_str())];
    subnets.extend(network.extra_subnets.iter().map(|subnet| (subnet.as_str(), "")));
    subnets.push((network.subnet6.as_str(), network.gateway6.as_str()));
    let configs = subnets.into_iter().filter(|(subnet, _)| !subnet.is_empty());
    let configs = configs.map(|(subnet, gateway)| {
        let config = requested.iter().find(|c| c.subnet == subnet).cloned().unwrap_or_default();
        ObjectBuilder::default()
            .set("Subnet", subnet)
            .set_non_empty("IPRange", config.ip_range)
            .set_non_empty("Gateway", gateway)
            .set_non_empty("AuxiliaryAddresses", map_to_json(&config.reserved))
            .build()
    });
    configs.collect::<Vec<_>>().into()
}

/// Returns the containers of `tasks` that are attached to the network, keyed by container ID.
pub fn containers(network: &Network, tasks: &[Task]) -> Value {
    let subnets = network.subnets();
    let mut endpoints = Map::new();
    for task in tasks.iter().filter(|task| !task.is_terminal()) {
        let id = container_id(task);
        let attachment = task.networks.iter().find(|a| a.network_id == network.id);
        let Some(attachment) = attachment.filter(|_| !id.is_empty()) else { continue };
        let address = attachment.address.as_str();
        let endpoint = json!({
            "Name": task.full_name(),
            "EndpointID": id,
            "MacAddress": "",
            "IPv4Address": ipv4_with_prefix(&subnets, address),
            "IPv6Address": ipv6_with_prefix(network, address),
        });
        endpoints.insert(id.to_owned(), endpoint);
    }
    endpoints.into()
}

/// Returns the task's container ID. Also used as the endpoint ID, because endpoints have no separate ID.
fn container_id(task: &Task) -> &str {
    let container = task.status.as_ref().and_then(|status| status.container.as_ref());
    container.map_or("", |container| &container.container_id)
}

/// Returns `address` in CIDR notation, or an empty string if no subnet contains it.
fn ipv4_with_prefix(subnets: &[Ipv4Net], address: &str) -> String {
    let parsed = address.parse::<Ipv4Addr>().ok();
    let subnet = parsed.and_then(|ip| subnets.iter().find(|subnet| subnet.contains(&ip)));
    subnet.map_or_else(String::new, |subnet| format!("{address}/{}", subnet.prefix_len()))
}

fn ipv6_with_prefix(network: &Network, address: &str) -> String {
    let ipv6 = ipv6_address(network, address);
    network.ipv6_subnet().map_or_else(String::new, |net| format!("{ipv6}/{}", net.prefix_len()))
}

/// Returns the IPv6 address that corresponds to an IPv4 address, or an empty string if there is none.
fn ipv6_address(network: &Network, address: &str) -> String {
    let pair = network.ipv6_subnet().zip(address.parse().ok());
    pair.map_or_else(String::new, |(net, address)| subnet::derive_ipv6(net, address).to_string())
}

#[cfg(test)]
mod tests {
    use swarm_api::{
        ContainerStatus, NetworkAttachment, Node, NodeAttachment, NodeDescription, Service,
        TaskStatus, VirtualIp,
    };

    use super::*;

    #[test]
    fn verbose_lists_members_with_addresses() {
        let net = Network {
            id: "n1".into(),
            subnet: "10.0.1.0/24".into(),
            gateway: "10.0.1.1".into(),
            subnet6: "fd00::/64".into(),
            ..Network::default()
        };
        let attachment = NodeAttachment { network_id: "n1".into(), address: "10.0.1.9".into() };
        let description = NodeDescription { data_path_mtu: 1400, ..NodeDescription::default() };
        let node = Node {
            id: "a".into(),
            attachments: vec![attachment],
            description: Some(description),
            ..Node::default()
        };
        let mut service = Service { id: "s".into(), ..Service::default() };
        let vip = VirtualIp { network_id: "n1".into(), address: "10.0.1.254".into() };
        service.endpoint.get_or_insert_default().virtual_ips.push(vip);
        let unattached = Node { id: "b".into(), ..Node::default() };
        let actual = verbose(
            &net,
            &Members {
                nodes: &[node, unattached],
                services: &[service],
                tasks: &[],
                diagnoses: &[],
            },
        );
        assert_eq!(actual["Peers"].as_array().unwrap().len(), 1);
        assert_eq!(actual["Peers"][0]["Address6"], "fd00::a00:109");
        assert_eq!(
            actual["MTU"]["Calculation"],
            "underlay 1400 (a) - VXLAN in WireGuard 110 = 1290 -> overlay 1290"
        );
        assert_eq!(actual["Services"][""]["VIP"], "10.0.1.254");
        assert_eq!(actual["IPAM"]["Config"].as_array().unwrap().len(), 2);
    }

    #[test]
    fn container_addresses_include_prefix_length() {
        let net = Network {
            id: "n1".into(),
            subnet: "10.0.1.0/24".into(),
            extra_subnets: vec!["10.9.0.0/16".into()],
            ..Network::default()
        };
        let task = |container: &str, network: &str| Task {
            status: Some(TaskStatus {
                container: Some(ContainerStatus {
                    container_id: container.into(),
                    ..ContainerStatus::default()
                }),
                ..TaskStatus::default()
            }),
            networks: vec![NetworkAttachment {
                network_id: network.into(),
                address: "10.9.0.7".into(),
                ..NetworkAttachment::default()
            }],
            ..Task::default()
        };
        let actual = containers(&net, &[task("c1", "n1"), task("c2", "n2"), task("", "n1")]);
        assert_eq!(actual.as_object().unwrap().len(), 1);
        assert_eq!(actual["c1"]["IPv4Address"], "10.9.0.7/16");
        assert_eq!(actual["c1"]["IPv6Address"], "");
    }
}
