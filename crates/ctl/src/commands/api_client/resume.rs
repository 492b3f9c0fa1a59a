//! `swarmctl client resume`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::ResumeApiClientsRequest;

use crate::client::{Client, call};
use crate::output;

#[derive(Args, Debug)]
pub struct ResumeFlags {
    /// Resume everything that is suspended, including what you have revoked after the recovered
    /// state was saved
    #[arg(long, conflicts_with = "clients")]
    all: bool,
    /// Clients, users or identity providers to resume
    #[arg(value_name = "CLIENT", required_unless_present = "all")]
    clients: Vec<String>,
}

impl ResumeFlags {
    /// Ends the suspension, and prints the names that it has applied to.
    pub async fn run(self, client: &Client) -> Result<()> {
        let clients = if self.all { Vec::new() } else { self.clients };
        let request = ResumeApiClientsRequest { clients };
        for name in call!(client, resume_api_clients, request)?.names {
            output::line(name)?;
        }
        Ok(())
    }
}
