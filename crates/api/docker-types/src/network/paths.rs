//! Paths between the nodes of an overlay network: the MTU and the probe results. These are
//! extensions of Docker's API.

use serde::{Deserialize, Serialize};
use swarm_api::{FastPathState, Network, Node, TunnelState};

use super::members::Members;
use crate::time::rfc3339;

/// Difference between the sizes of the IPv6 and IPv4 headers, in bytes.
const IPV6_OVERHEAD: u32 = 20;

/// MTU of an overlay network. The calculated fields are unset until an attached node has reported
/// its MTU.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Mtu {
    /// Value of the `mtu` driver option.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requested: Option<String>,
    /// Smallest underlay MTU of the attached nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub underlay: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limiting_node: Option<String>,
    /// Encapsulation overhead in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overhead: Option<u32>,
    /// MTU of the container interfaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub calculation: Option<String>,
}

/// Probe result for the path from one node to another, or the error of a node that could not probe.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkPath {
    pub from: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    #[serde(flatten)]
    pub probe: Option<PathProbe>,
}

/// Result of a probe.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PathProbe {
    pub to: String,
    pub probed_at: String,
    pub reachable: bool,
    pub plaintext_detected: bool,
    pub spoofed_frame_accepted: bool,
    #[serde(rename = "PathMTU")]
    pub path_mtu: u32,
    /// Set only for encrypted networks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<Tunnel>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fast_path: Option<FastPath>,
}

/// State of the fast path to a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FastPath {
    pub in_use: bool,
    /// The reason why the fast path is not in use.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    pub packets_sent: u64,
    pub packets_received: u64,
}

impl From<&FastPathState> for FastPath {
    fn from(state: &FastPathState) -> Self {
        Self {
            in_use: state.fallback_reason.is_empty(),
            reason: state.fallback_reason.clone(),
            packets_sent: state.sent_packets,
            packets_received: state.received_packets,
        }
    }
}

/// State of the WireGuard tunnel to a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Tunnel {
    pub endpoint: String,
    /// ID of the node that forwards the packets, unless the path is direct.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub relay: String,
    pub seconds_since_handshake: Option<i64>,
    pub bytes_sent: u64,
    pub bytes_received: u64,
}

impl From<&TunnelState> for Tunnel {
    fn from(tunnel: &TunnelState) -> Self {
        Self {
            endpoint: tunnel.endpoint.clone(),
            relay: tunnel.relay_id.clone(),
            seconds_since_handshake: tunnel.since_handshake.map(|age| age.seconds),
            bytes_sent: tunnel.sent_bytes,
            bytes_received: tunnel.received_bytes,
        }
    }
}

/// Returns the probe results for the paths between nodes.
pub fn paths(network: &Network, members: &Members<'_>) -> Vec<NetworkPath> {
    let mut entries = Vec::new();
    for diagnosis in members.diagnoses.iter().filter(|diagnosis| diagnosis.network_id == network.id)
    {
        let from = hostname_or_id(members.nodes, &diagnosis.node_id);
        let Some(result) = &diagnosis.probe_result else {
            entries.push(NetworkPath { from, error: Some(diagnosis.error.clone()), probe: None });
            continue;
        };

        for path in &result.paths {
            let probe = PathProbe {
                to: hostname_or_id(members.nodes, &path.node_id),
                probed_at: rfc3339(result.probed_at.as_ref()),
                reachable: path.rtt.is_some(),
                plaintext_detected: result.plaintext_packets > 0,
                spoofed_frame_accepted: path.accepts_spoofed,
                path_mtu: path.path_mtu,
                tunnel: path.tunnel.as_ref().map(Tunnel::from),
                fast_path: path.fast_path.as_ref().map(FastPath::from),
            };
            entries.push(NetworkPath { from: from.clone(), error: None, probe: Some(probe) });
        }
    }
    entries
}

fn hostname_or_id(nodes: &[Node], id: &str) -> String {
    nodes.iter().find(|node| node.id == id).map_or(id, Node::hostname).to_owned()
}

/// Returns the container MTU derived from the underlay MTUs of the attached nodes. Routes with a
/// smaller MTU than their interface are not considered, because only the node has that information.
pub fn mtu(network: &Network, nodes: &[Node]) -> Mtu {
    let spec = network.spec.clone().unwrap_or_default();
    let options = &spec.driver_opts;
    let requested =
        options.get("mtu").or_else(|| options.get("com.docker.network.driver.mtu")).cloned();

    let Some((underlay, host)) = smallest_underlay_mtu(network, nodes) else {
        return Mtu { requested, ..Mtu::default() };
    };

    let (encapsulation, mut overhead) = spec.encapsulation();
    if spec.is_encrypted() && nodes.iter().any(|node| uses_ipv6(node, network)) {
        overhead += IPV6_OVERHEAD;
    }
    let max_mtu = underlay.saturating_sub(overhead);
    let container = requested.as_ref().and_then(|text| text.parse().ok()).unwrap_or(max_mtu);

    Mtu {
        requested,
        underlay: Some(underlay),
        limiting_node: Some(host.to_owned()),
        overhead: Some(overhead),
        container: Some(container),
        calculation: Some(format!(
            "underlay {underlay} ({host}) - {encapsulation} {overhead} = {max_mtu} -> overlay \
             {container}"
        )),
    }
}

/// Returns whether the node is attached to the network, and has an IPv6 data path.
fn uses_ipv6(node: &Node, network: &Network) -> bool {
    let is_attached = node.attachments.iter().any(|attachment| attachment.network_id == network.id);
    is_attached && node.endpoints().first().is_some_and(|address| address.is_ipv6())
}

/// Returns the smallest MTU that an attached node has reported, and the hostname of that node.
fn smallest_underlay_mtu<'a>(network: &Network, nodes: &'a [Node]) -> Option<(u32, &'a str)> {
    let mut reported = Vec::new();
    for node in nodes {
        let is_attached =
            node.attachments.iter().any(|attachment| attachment.network_id == network.id);
        let mtu = node.description.as_ref().map_or(0, |description| description.data_path_mtu);
        if is_attached && mtu > 0 {
            reported.push((mtu, node.hostname()));
        }
    }
    reported.into_iter().min()
}
