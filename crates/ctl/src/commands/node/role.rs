//! `swarmctl node promote` and `demote`.

use anyhow::Result;
use clap::Args;
use swarm_api::NodeRole;

use super::{find, update_spec};
use crate::batch;
use crate::client::Client;
use swarm_docker_types::node::role;

/// Options for `node promote`.
#[derive(Args, Debug)]
pub struct PromoteFlags {
    /// Node names or IDs
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

impl PromoteFlags {
    /// Promotes the nodes to managers.
    pub async fn run(self, client: &Client) -> Result<()> {
        set_roles(client, &self.nodes, NodeRole::Manager).await
    }
}

/// Options for `node demote`.
#[derive(Args, Debug)]
pub struct DemoteFlags {
    /// Node names or IDs
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

impl DemoteFlags {
    /// Demotes the nodes to workers.
    pub async fn run(self, client: &Client) -> Result<()> {
        set_roles(client, &self.nodes, NodeRole::Worker).await
    }
}

async fn set_roles(client: &Client, nodes: &[String], new_role: NodeRole) -> Result<()> {
    batch::print_each(nodes, async |reference| set_role(client, reference, new_role).await).await
}

async fn set_role(client: &Client, reference: &str, new_role: NodeRole) -> Result<String> {
    let node = find(client, reference).await?;
    if node.desired_role() == new_role {
        return Ok(format!("Node {reference} is already a {}.", role(new_role)));
    }
    update_spec(client, reference, |spec| {
        spec.desired_role = new_role.into();
        Ok(())
    })
    .await?;
    Ok(match new_role {
        NodeRole::Manager => format!("Node {reference} promoted to a manager in the swarm."),
        NodeRole::Worker => format!("Manager {reference} demoted in the swarm."),
    })
}
