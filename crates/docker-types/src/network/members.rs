//! Cluster-wide view of a network: attached nodes, services and tasks, and the probe results for paths between nodes.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use swarm_api::object::Stored;
use swarm_api::{Driver, Network, NetworkDiagnosis, Node, PortConfig, Service, Task, TunnelState};

use super::{container_id, ipv6_address};
use crate::time::rfc3339;
use crate::{ObjectBuilder, to_json_array};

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

/// Converts a network to the `network inspect --verbose` format, which includes attached nodes and services.
pub fn verbose(network: &Network, members: &Members<'_>) -> Value {
    let mut object = super::network(network);
    if let Value::Object(fields) = &mut object {
        fields.insert("Peers".into(), peers(network, members.nodes));
        if network.driver() == Driver::Overlay {
            fields.insert("MTU".into(), mtu(network, members.nodes));
            fields.insert("Paths".into(), paths(network, members));
        }
        fields.insert("Services".into(), services(network, members));
    }
    object
}

/// Returns the nodes attached to the network.
pub fn peers(network: &Network, nodes: &[Node]) -> Value {
    let mut peers = Vec::new();
    for node in nodes {
        let attachment = node.attachments.iter().find(|a| a.network_id == network.id);
        let Some(attachment) = attachment else { continue };
        let description = node.description.clone().unwrap_or_default();
        peers.push(
            ObjectBuilder::default()
                .set("Name", node.hostname())
                .set("ID", node.id.as_str())
                .set("IP", description.data_path_addr)
                .set_non_empty("Address", attachment.address.as_str())
                .set_non_empty("Address6", ipv6_address(network, &attachment.address))
                .set_non_empty("MTU", description.data_path_mtu)
                .build(),
        );
    }
    peers.into()
}

/// Returns the probe results for the paths between nodes.
fn paths(network: &Network, members: &Members<'_>) -> Value {
    let hostname = |id: &str| {
        let node = members.nodes.iter().find(|n| n.id == id);
        node.map_or_else(|| id.to_owned(), |n| n.hostname().to_owned())
    };
    let mut entries = Vec::new();
    for diagnosis in members.diagnoses.iter().filter(|e| e.network_id == network.id) {
        let from = ObjectBuilder::default().set("From", hostname(&diagnosis.node_id));
        let Some(probe_result) = &diagnosis.probe_result else {
            entries.push(from.set("Error", diagnosis.error.as_str()).build());
            continue;
        };
        for path in &probe_result.paths {
            let is_reachable = path.rtt.is_some();
            let mut builder = ObjectBuilder::default()
                .set("From", hostname(&diagnosis.node_id))
                .set("To", hostname(&path.node_id))
                .set("ProbedAt", rfc3339(probe_result.probed_at.as_ref()))
                .set("Reachable", is_reachable)
                .set("PlaintextDetected", probe_result.plaintext_packets > 0)
                .set("SpoofedFrameAccepted", path.accepts_spoofed)
                .set("PathMTU", path.path_mtu);
            if let Some(tunnel) = &path.tunnel {
                builder = builder.set("Tunnel", self::tunnel(tunnel));
            }
            entries.push(builder.build());
        }
    }
    entries.into()
}

fn tunnel(tunnel: &TunnelState) -> Value {
    let handshake_age = tunnel.since_handshake.as_ref();
    ObjectBuilder::default()
        .set("Endpoint", tunnel.endpoint.as_str())
        .set("SecondsSinceHandshake", handshake_age.map(|age| age.seconds))
        .set("BytesSent", tunnel.sent_bytes)
        .set("BytesReceived", tunnel.received_bytes)
        .build()
}

/// Returns the container MTU derived from the underlay MTUs of the attached nodes. Routes with a smaller MTU than their
/// interface are not considered, because only the node has that information.
fn mtu(network: &Network, nodes: &[Node]) -> Value {
    let requested = network.spec.as_ref().map(|s| &s.driver_opts);
    let requested =
        requested.and_then(|o| o.get("mtu").or_else(|| o.get("com.docker.network.driver.mtu")));
    let is_attached = |node: &&Node| node.attachments.iter().any(|a| a.network_id == network.id);
    let underlay_mtus = nodes.iter().filter(is_attached).filter_map(|node| {
        let mtu = node.description.as_ref()?.data_path_mtu;
        (mtu > 0).then(|| (mtu, node.hostname()))
    });
    let builder =
        ObjectBuilder::default().set_non_empty("Requested", requested.map_or("", String::as_str));
    let Some((underlay, host)) = underlay_mtus.min() else { return builder.build() };
    let (encapsulation, overhead) = network.spec.clone().unwrap_or_default().encapsulation();
    let max_mtu = underlay.saturating_sub(overhead);
    let container_mtu = requested.and_then(|text| text.parse().ok()).unwrap_or(max_mtu);
    builder
        .set("Underlay", underlay)
        .set("LimitingNode", host)
        .set("Overhead", overhead)
        .set("Container", container_mtu)
        .set(
            "Calculation",
            format!(
                "underlay {underlay} ({host}) - {encapsulation} {overhead} = {max_mtu} -> overlay \
                 {container_mtu}"
            ),
        )
        .build()
}

fn services(network: &Network, members: &Members<'_>) -> Value {
    let mut entries = Map::new();
    let nodes_by_id: BTreeMap<&str, &Node> =
        members.nodes.iter().map(|n| (n.id.as_str(), n)).collect();
    for service in members.services {
        let endpoint = service.endpoint.clone().unwrap_or_default();
        let vip = endpoint.virtual_ips.iter().find(|v| v.network_id == network.id);
        let vip = vip.map_or("", |v| v.address.as_str());
        let is_active_task = |task: &&Task| task.service_id == service.id && !task.is_terminal();
        let tasks: Vec<Value> = members
            .tasks
            .iter()
            .filter(is_active_task)
            .filter_map(|task| {
                task_entry(network, task, nodes_by_id.get(task.node_id.as_str()).copied())
            })
            .collect();
        if vip.is_empty() && tasks.is_empty() {
            continue;
        }
        let ports = if network.is_ingress() { &endpoint.ports[..] } else { &[] };
        let fields = ObjectBuilder::default()
            .set("VIP", vip)
            .set_non_empty("VIP6", ipv6_address(network, vip))
            .set("Ports", to_json_array(ports, format_port))
            // Docker's index in the kernel load balancer. There is no equivalent here.
            .set("LocalLBIndex", 0)
            .set("Tasks", tasks)
            .build();
        entries.insert(service.name().to_owned(), fields);
    }
    entries.into()
}

fn format_port(format_port: &PortConfig) -> Value {
    format!("Target: {}, Publish: {}", format_port.target, format_port.published).into()
}

fn task_entry(network: &Network, task: &Task, node: Option<&Node>) -> Option<Value> {
    let attachment = task.networks.iter().find(|a| a.network_id == network.id)?;
    let address = node.and_then(|n| n.description.as_ref()).map_or("", |d| &d.data_path_addr);
    let object = ObjectBuilder::default()
        .set("Name", task.full_name())
        .set("EndpointID", container_id(task))
        .set("EndpointIP", attachment.address.as_str())
        .set_non_empty("EndpointIP6", ipv6_address(network, &attachment.address))
        .set_non_empty("Aliases", attachment.aliases.clone())
        .set("Node", node.map_or("", Node::hostname))
        .set("State", task.state().as_str_name().to_lowercase())
        .set("Info", json!({"Host IP": address}));
    Some(object.build())
}
