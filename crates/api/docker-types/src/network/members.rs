//! Members of a network: the attached nodes, services, tasks and containers.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use swarm_api::network::subnet;
use swarm_api::object::Stored;
use swarm_api::{Network, NetworkAttachment, NetworkDiagnosis, Node, PortConfig, Service, Task};

/// Cluster objects that may be attached to a network.
pub struct Members<'a> {
    /// All nodes in the cluster.
    pub nodes: &'a [Node],
    /// All services in the cluster.
    pub services: &'a [Service],
    /// All tasks in the cluster.
    pub tasks: &'a [Task],
    /// Most recent probe results reported by the nodes.
    pub diagnoses: &'a [NetworkDiagnosis],
}

/// A container attached to a network. Addresses are in CIDR notation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkEndpoint {
    pub name: String,
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    pub mac_address: String,
    #[serde(rename = "IPv4Address")]
    pub ipv4_address: String,
    #[serde(rename = "IPv6Address")]
    pub ipv6_address: String,
}

/// A node attached to a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Peer {
    pub name: String,
    #[serde(rename = "ID")]
    pub id: String,
    /// Data path address.
    #[serde(rename = "IP")]
    pub ip: String,
    /// The node's IPv4 address on the network.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address6: String,
    /// Underlay MTU, if the node has reported it.
    #[serde(rename = "MTU", skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
}

/// A service attached to a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkService {
    #[serde(rename = "VIP")]
    pub vip: String,
    #[serde(rename = "VIP6", skip_serializing_if = "String::is_empty")]
    pub vip6: String,
    pub ports: Vec<String>,
    /// Docker's index in the kernel load balancer. Always 0, because there is no equivalent.
    #[serde(rename = "LocalLBIndex")]
    pub local_lb_index: u32,
    pub tasks: Vec<NetworkTask>,
}

/// A task attached to a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkTask {
    pub name: String,
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    #[serde(rename = "EndpointIP")]
    pub endpoint_ip: String,
    #[serde(rename = "EndpointIP6", skip_serializing_if = "String::is_empty")]
    pub endpoint_ip6: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    pub node: String,
    pub state: String,
    pub info: BTreeMap<String, String>,
}

impl NetworkEndpoint {
    /// Creates the endpoint of a container with `address`, without a MAC address. The container ID
    /// is also the endpoint ID.
    pub fn new(network: &Network, name: String, container_id: &str, address: &str) -> Self {
        Self {
            name,
            endpoint_id: container_id.to_owned(),
            mac_address: String::new(),
            ipv4_address: ipv4_with_prefix(&network.subnets(), address),
            ipv6_address: ipv6_with_prefix(network, address),
        }
    }
}

/// Returns the containers of `tasks` that are attached to the network, keyed by container ID.
pub fn containers<'a>(
    network: &Network,
    tasks: impl IntoIterator<Item = &'a Task>,
) -> BTreeMap<String, NetworkEndpoint> {
    let mut endpoints = BTreeMap::new();
    for task in tasks {
        let id = container_id(task);
        if id.is_empty() || task.is_terminal() {
            continue;
        }
        let Some(attachment) = attachment_to(network, task) else { continue };

        let mut endpoint = NetworkEndpoint::new(network, task.full_name(), id, &attachment.address);
        if let Some(address) = static_ipv6(network, task)
            && let Some(subnet) = network.ipv6_subnet()
        {
            endpoint.ipv6_address = format!("{address}/{}", subnet.prefix_len());
        }
        endpoints.insert(id.to_owned(), endpoint);
    }
    endpoints
}

/// Returns the nodes attached to the network.
pub fn peers(network: &Network, nodes: &[Node]) -> Vec<Peer> {
    let mut peers = Vec::new();
    for node in nodes {
        let attachment =
            node.attachments.iter().find(|attachment| attachment.network_id == network.id);
        let Some(attachment) = attachment else { continue };

        let description = node.description.clone().unwrap_or_default();
        peers.push(Peer {
            name: node.hostname().to_owned(),
            id: node.id.clone(),
            ip: description.data_path_addr,
            address: attachment.address.clone(),
            address6: ipv6_address(network, &attachment.address),
            mtu: Some(description.data_path_mtu).filter(|mtu| *mtu > 0),
        });
    }
    peers
}

/// Returns the services attached to the network, keyed by name.
pub fn services(network: &Network, members: &Members<'_>) -> BTreeMap<String, NetworkService> {
    let nodes_by_id: BTreeMap<&str, &Node> =
        members.nodes.iter().map(|node| (node.id.as_str(), node)).collect();

    let mut services = BTreeMap::new();
    for service in members.services {
        let endpoint = service.endpoint.clone().unwrap_or_default();
        let vip = endpoint.virtual_ips.iter().find(|vip| vip.network_id == network.id);
        let vip = vip.map_or("", |vip| vip.address.as_str());

        let mut tasks = Vec::new();
        for task in members.tasks {
            if task.service_id == service.id && !task.is_terminal() {
                let node = nodes_by_id.get(task.node_id.as_str()).copied();
                tasks.extend(task_entry(network, task, node));
            }
        }
        if vip.is_empty() && tasks.is_empty() {
            continue;
        }

        let ports = if network.is_ingress() { &endpoint.ports[..] } else { &[] };
        let entry = NetworkService {
            vip: vip.to_owned(),
            vip6: ipv6_address(network, vip),
            ports: ports.iter().map(format_port).collect(),
            local_lb_index: 0,
            tasks,
        };
        services.insert(service.name().to_owned(), entry);
    }
    services
}

fn attachment_to<'a>(network: &Network, task: &'a Task) -> Option<&'a NetworkAttachment> {
    task.networks.iter().find(|attachment| attachment.network_id == network.id)
}

fn format_port(port: &PortConfig) -> String {
    format!("Target: {}, Publish: {}", port.target, port.published)
}

/// Returns `None` if the task is not attached to the network.
fn task_entry(network: &Network, task: &Task, node: Option<&Node>) -> Option<NetworkTask> {
    let attachment = attachment_to(network, task)?;
    let description = node.and_then(|node| node.description.as_ref());
    let host_ip = description.map_or("", |description| &description.data_path_addr);
    let endpoint_ip6 = match static_ipv6(network, task) {
        Some(address) => address.to_string(),
        None => ipv6_address(network, &attachment.address),
    };

    Some(NetworkTask {
        name: task.full_name(),
        endpoint_id: container_id(task).to_owned(),
        endpoint_ip: attachment.address.clone(),
        endpoint_ip6,
        aliases: attachment.aliases.clone(),
        node: node.map_or("", Node::hostname).to_owned(),
        state: task.state().as_str_name().to_lowercase(),
        info: [("Host IP".to_owned(), host_ip.to_owned())].into(),
    })
}

/// Returns the task's container ID. Also used as the endpoint ID, because endpoints have no
/// separate ID.
fn container_id(task: &Task) -> &str {
    let container = task.status.as_ref().and_then(|status| status.container.as_ref());
    container.map_or("", |container| &container.container_id)
}

/// Returns `address` in CIDR notation, or an empty string if no subnet contains it.
fn ipv4_with_prefix(subnets: &[Ipv4Net], address: &str) -> String {
    let Ok(ip) = address.parse::<Ipv4Addr>() else { return String::new() };
    match subnets.iter().find(|subnet| subnet.contains(&ip)) {
        Some(subnet) => format!("{address}/{}", subnet.prefix_len()),
        None => String::new(),
    }
}

pub(super) fn static_ipv6(network: &Network, task: &Task) -> Option<std::net::Ipv6Addr> {
    task.spec.as_deref()?.static_attachment(&network.id)?.static_ipv6()
}

fn ipv6_with_prefix(network: &Network, address: &str) -> String {
    let Some(subnet) = network.ipv6_subnet() else { return String::new() };
    format!("{}/{}", ipv6_address(network, address), subnet.prefix_len())
}

/// Returns the IPv6 address that corresponds to an IPv4 address, or an empty string if there is
/// none.
fn ipv6_address(network: &Network, address: &str) -> String {
    match (network.ipv6_subnet(), address.parse()) {
        (Some(net), Ok(address)) => subnet::derive_ipv6(net, address).to_string(),
        _ => String::new(),
    }
}
