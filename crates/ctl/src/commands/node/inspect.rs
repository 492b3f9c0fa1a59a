//! `swarmctl node inspect`.

use anyhow::Result;
use clap::Args;
use swarm_api::Node;
use swarm_docker_types::display::capitalize;
use swarm_rpc::ListNodesRequest;

use super::find;
use crate::batch;
use crate::client::{Client, call};
use crate::view::inspect::PrettyFlags;
use swarm_docker_types::node::{availability, reachability, role, state};

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    pretty: PrettyFlags,
    /// Node names or IDs, or "self" for the current node
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

impl InspectFlags {
    /// Prints detailed information on each node.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (nodes, errors) =
            batch::find_all(&self.nodes, async |name| find(client, name).await).await;

        // The names of other nodes are needed only to describe relayed paths.
        let has_relayed_paths = nodes.iter().any(has_relayed_paths);
        let others = if has_relayed_paths {
            call!(client, list_nodes, ListNodesRequest::default())?.nodes
        } else {
            Vec::new()
        };

        let format = |node: &Node| format_node(node, &others);
        self.pretty.print(&nodes, errors, swarm_docker_types::node::node, format)
    }
}

fn has_relayed_paths(node: &Node) -> bool {
    node.description.as_ref().is_some_and(|description| !description.relayed_paths.is_empty())
}

/// Returns the lines about the node's addresses, and the peers that it reaches through a relay.
fn format_data_path(node: &Node, others: &[Node]) -> Vec<String> {
    let Some(description) = &node.description else { return Vec::new() };
    let hostname =
        |id: &str| others.iter().find(|other| other.id == id).map_or(id, Node::hostname).to_owned();

    let mut lines = vec!["Data Path:".to_owned()];
    for (label, address) in [
        (" Local Address:\t\t", description.data_path_addr.as_str()),
        (" Local Address:\t\t", description.secondary_addr.as_str()),
        (" Public Address:\t", description.public_addr.as_str()),
        (" Observed Address:\t", node.observed_addr()),
    ] {
        if !address.is_empty() {
            lines.push(format!("{label}{address}"));
        }
    }
    for path in &description.relayed_paths {
        let (to, relay) = (hostname(&path.node_id), hostname(&path.relay_id));
        lines.push(format!(" Relayed:\t\tto {to} through {relay}"));
    }
    lines
}

fn format_node(node: &Node, others: &[Node]) -> String {
    let spec = node.spec.clone().unwrap_or_default();
    let status = node.status.clone().unwrap_or_default();
    let description = node.description.clone().unwrap_or_default();
    let platform = description.platform.unwrap_or_default();
    let resources = description.resources.unwrap_or_default();
    let memory =
        swarm_api::text::size::format_binary(u64::try_from(resources.memory_bytes).unwrap_or(0));

    let mut lines =
        vec![format!("ID:\t\t\t{}", node.id), format!("Hostname:\t\t{}", node.hostname())];
    for (key, value) in spec.annotations.iter().flat_map(|annotations| &annotations.labels) {
        lines.push(format!("Label:\t\t\t{key}={value}"));
    }

    lines.extend([
        format!("Role:\t\t\t{}", capitalize(role(node.role()))),
        "Status:".into(),
        format!(" State:\t\t\t{}", capitalize(state(status.state()))),
    ]);
    if !status.message.is_empty() {
        lines.push(format!(" Message:\t\t{}", status.message));
    }
    lines.extend([
        format!(" Availability:\t\t{}", capitalize(availability(spec.availability()))),
        format!(" Address:\t\t{}", status.addr),
    ]);

    lines.extend(format_data_path(node, others));

    if let Some(manager) = &node.manager_status {
        lines.extend([
            "Manager Status:".into(),
            format!(" Address:\t\t{}", manager.addr),
            format!(" Raft Status:\t\t{}", capitalize(reachability(manager.reachability()))),
            format!(" Leader:\t\t{}", if manager.leader { "Yes" } else { "No" }),
        ]);
    }

    lines.extend([
        "Platform:".into(),
        format!(" Operating System:\t{}", platform.os),
        format!(" Architecture:\t\t{}", platform.architecture),
        "Resources:".into(),
        format!(" CPUs:\t\t\t{}", resources.nano_cpus / 1_000_000_000),
        format!(" Memory:\t\t{memory}"),
    ]);
    for resource in &resources.generic {
        let value = if resource.names.is_empty() {
            resource.count.to_string()
        } else {
            resource.names.join(", ")
        };
        lines.push(format!(" {}:\t\t\t{value}", resource.kind));
    }

    let engine = description.engine.unwrap_or_default();
    if !engine.runtimes.is_empty() {
        lines.push(format!("Runtimes:\t\t{}", engine.runtimes.join(", ")));
    }
    lines.push(format!("Engine Version:\t\t{}", engine.version));
    lines.join("\n") + "\n"
}
