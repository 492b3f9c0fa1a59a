//! `swarmctl node promote` and `demote`.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use swarm_api::{NodeRole, Reachability};
use tokio::time::{Instant, sleep};

use super::{find, update_spec};
use crate::batch;
use crate::client::Client;
use swarm_docker_types::node::role;

/// Timeout for a role change, which includes replicating the cluster state to a new manager.
const ROLE_CHANGE_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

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

/// Sets the role of a node and waits until it has joined or left the Raft group.
pub(super) async fn change_and_wait(client: &Client, id: &str, new_role: NodeRole) -> Result<()> {
    let client = &client.with_leader_wait(None);
    set_role(client, id, new_role).await?;

    let deadline = Instant::now() + ROLE_CHANGE_TIMEOUT;
    loop {
        let node = find(client, id).await?;
        let is_raft_updated = match &node.manager_status {
            Some(status) => {
                new_role == NodeRole::Manager && status.reachability() == Reachability::Reachable
            }
            None => new_role == NodeRole::Worker,
        };
        if node.role() == new_role && is_raft_updated {
            return Ok(());
        }

        ensure!(
            Instant::now() < deadline,
            "node {} did not become a {} within {} s; the change continues in the background",
            node.hostname(),
            role(new_role),
            ROLE_CHANGE_TIMEOUT.as_secs()
        );
        sleep(POLL_INTERVAL).await;
    }
}
