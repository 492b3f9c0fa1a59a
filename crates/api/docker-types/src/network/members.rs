//! Members of a network: the attached nodes, services, tasks and containers.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use swarm_api::object::Stored;
use swarm_api::{Network, NetworkDiagnosis, Node, PortConfig, Service, Task, subnet};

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
    /// Creates the endpoint of a container with `address`, without a MAC address. The container ID is also the endpoint ID.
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
    let endpoint = |task: &Task| {
        let id = Some(container_id(task)).filter(|id| !id.is_empty() && !task.is_terminal())?;
        let attachment = task.networks.iter().find(|a| a.network_id == network.id)?;
        let mut endpoint = NetworkEndpoint::new(network, task.full_name(), id, &attachment.address);
        if let Some((address, net)) = static_ipv6(network, task).zip(network.ipv6_subnet()) {
            endpoint.ipv6_address = format!("{address}/{}", net.prefix_len());
        }
        Some((id.to_owned(), endpoint))
    };
    tasks.into_iter().filter_map(endpoint).collect()
}

/// Returns the nodes attached to the network.
pub fn peers(network: &Network, nodes: &[Node]) -> Vec<Peer> {
    let peer = |node: &Node| {
        let attachment = node.attachments.iter().find(|a| a.network_id == network.id)?;
        let description = node.description.clone().unwrap_or_default();
        Some(Peer {
            name: node.hostname().to_owned(),
            id: node.id.clone(),
            ip: description.data_path_addr,
            address: attachment.address.clone(),
            address6: ipv6_address(network, &attachment.address),
            mtu: Some(description.data_path_mtu).filter(|mtu| *mtu > 0),
        })
    };
    nodes.iter().filter_map(peer).collect()
}

/// Returns the services attached to the network, keyed by name.
pub fn services(network: &Network, members: &Members<'_>) -> BTreeMap<String, NetworkService> {
    let nodes_by_id: BTreeMap<&str, &Node> =
        members.nodes.iter().map(|n| (n.id.as_str(), n)).collect();
    let entry = |service: &Service| {
        let endpoint = service.endpoint.clone().unwrap_or_default();
        let vip = endpoint.virtual_ips.iter().find(|v| v.network_id == network.id);
        let vip = vip.map_or("", |v| v.address.as_str());
        let tasks = members.tasks.iter().filter(|t| t.service_id == service.id && !t.is_terminal());
        let tasks: Vec<NetworkTask> = tasks
            .filter_map(|t| task_entry(network, t, nodes_by_id.get(t.node_id.as_str()).copied()))
            .collect();
        if vip.is_empty() && tasks.is_empty() {
            return None;
        }
        let ports = if network.is_ingress() { &endpoint.ports[..] } else { &[] };
        let entry = NetworkService {
            vip: vip.to_owned(),
            vip6: ipv6_address(network, vip),
            ports: ports.iter().map(format_port).collect(),
            local_lb_index: 0,
            tasks,
        };
        Some((service.name().to_owned(), entry))
    };
    members.services.iter().filter_map(entry).collect()
}

fn format_port(port: &PortConfig) -> String {
    format!("Target: {}, Publish: {}", port.target, port.published)
}

fn task_entry(network: &Network, task: &Task, node: Option<&Node>) -> Option<NetworkTask> {
    let attachment = task.networks.iter().find(|a| a.network_id == network.id)?;
    let address = node.and_then(|n| n.description.as_ref()).map_or("", |d| &d.data_path_addr);
    Some(NetworkTask {
        name: task.full_name(),
        endpoint_id: container_id(task).to_owned(),
        endpoint_ip: attachment.address.clone(),
        endpoint_ip6: static_ipv6(network, task)
            .map_or_else(|| ipv6_address(network, &attachment.address), |ip| ip.to_string()),
        aliases: attachment.aliases.clone(),
        node: node.map_or("", Node::hostname).to_owned(),
        state: task.state().as_str_name().to_lowercase(),
        info: [("Host IP".to_owned(), address.to_owned())].into(),
    })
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

fn static_ipv6(network: &Network, task: &Task) -> Option<std::net::Ipv6Addr> {
    task.spec.as_deref()?.static_attachment(&network.id)?.static_ipv6()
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
