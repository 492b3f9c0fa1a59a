//! `swarmctl node inspect`.

use anyhow::Result;
use clap::Args;
use swarm_api::Node;
use swarm_docker_types::display::capitalize;

use super::find;
use crate::batch;
use crate::client::Client;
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
        self.pretty.print(&nodes, errors, swarm_docker_types::node::node, format_node)
    }
}

fn format_node(node: &Node) -> String {
    let spec = node.spec.clone().unwrap_or_default();
    let status = node.status.clone().unwrap_or_default();
    let description = node.description.clone().unwrap_or_default();
    let platform = description.platform.unwrap_or_default();
    let resources = description.resources.unwrap_or_default();
    let memory = swarm_api::size::format_binary(u64::try_from(resources.memory_bytes).unwrap_or(0));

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

    lines.push(format!("Engine Version:\t\t{}", description.engine.unwrap_or_default().version));
    lines.join("\n") + "\n"
}
