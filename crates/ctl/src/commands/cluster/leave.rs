//! `swarmctl cluster leave`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::LeaveRequest;

use crate::client::{Client, into_local_response};
use crate::output;

#[derive(Args, Debug)]
pub struct LeaveFlags {
    /// Leave even if the cluster loses quorum or its state
    #[arg(short, long)]
    force: bool,
}

impl LeaveFlags {
    /// Leaves the cluster. The node remains listed as down until it is removed with `node rm`.
    pub async fn run(self, client: &Client) -> Result<()> {
        let response =
            into_local_response(client.node().leave(LeaveRequest { force: self.force }).await)?;

        if !response.warning.is_empty() {
            output::warning(&response.warning);
        }
        Ok(output::line("Node left the swarm.")?)
    }
}
