//! `swarmctl cluster set-managers`.

use anyhow::{Result, anyhow};
use clap::Args;
use swarm_rpc::{ManagerProbeResult, SetManagersRequest};

use crate::client::{Client, into_local_response};
use crate::output;

#[derive(Args, Debug)]
pub struct SetManagersFlags {
    /// Current address of a manager (format: HOST[:PORT])
    #[arg(value_name = "ADDR", required = true)]
    addrs: Vec<String>,
}

impl SetManagersFlags {
    /// Instructs the node to probe the addresses for managers and prints the results.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = SetManagersRequest { addrs: self.addrs };
        let managers = into_local_response(client.node().set_managers(request).await)?.managers;

        let mut errors = Vec::new();
        for ManagerProbeResult { addr, node_id, error, .. } in managers {
            if error.is_empty() {
                output::line(format_args!("Found manager {node_id} at {addr}."))?;
            } else {
                errors.push(format!("no manager at {addr}: {error}"));
            }
        }

        if errors.is_empty() { Ok(()) } else { Err(anyhow!(errors.join("\n"))) }
    }
}
