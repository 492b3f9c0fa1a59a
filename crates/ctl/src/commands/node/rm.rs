//! `swarmctl node rm`.

use anyhow::Result;
use clap::Args;
use swarm_api::RemoveNodeRequest;

use crate::client::{Client, call};
use crate::error::join_errors;
use crate::output;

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
        let mut errors = Vec::new();
        for node in self.nodes {
            let request = RemoveNodeRequest { node: node.clone(), force: self.force };
            match call!(client, remove_node, request) {
                Ok(_) => output::line(node)?,
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }
}
