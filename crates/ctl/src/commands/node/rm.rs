//! `swarmctl node rm`.

use anyhow::Result;
use clap::Args;
use swarm_api::RemoveNodeRequest;

use crate::batch;
use crate::client::{Client, call};

/// Options for `node rm`.
#[derive(Args, Debug)]
pub struct RmFlags {
    /// Remove a node even if it is not down
    #[arg(short, long)]
    force: bool,
    /// Node names or IDs
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

impl RmFlags {
    /// Removes each node from the swarm.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = |name: &str| RemoveNodeRequest { node: name.to_owned(), force: self.force };
        batch::apply(&self.nodes, async |name| call!(client, remove_node, request(name))).await
    }
}
