//! `swarmctl leave`.

use anyhow::Result;
use clap::Args;
use swarm_api::LeaveRequest;

use crate::client::{Client, local_response};
use crate::output;

/// Flags of `leave`.
#[derive(Args, Debug)]
pub struct LeaveFlags {
    /// Leave even if the cluster loses its quorum or its state by it
    #[arg(short, long)]
    force: bool,
}

impl LeaveFlags {
    /// Leaves the cluster. The node stays listed as down until 'node rm'.
    pub async fn run(self, client: &Client) -> Result<()> {
        let response =
            local_response(client.node().leave(LeaveRequest { force: self.force }).await)?;
        if !response.warning.is_empty() {
            output::diagnostic(format_args!("warning: {}", response.warning));
        }
        Ok(output::line("Node left the swarm.")?)
    }
}
