//! `swarmctl client rm`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::RemoveApiClientRequest;

use crate::batch;
use crate::client::{Client, call};

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Clients to remove
    #[arg(value_name = "CLIENT", required = true)]
    clients: Vec<String>,
}

impl RmFlags {
    /// Removes the clients.
    pub async fn run(self, client: &Client) -> Result<()> {
        batch::apply(&self.clients, async |name| {
            let request = RemoveApiClientRequest { client: name.to_owned() };
            call!(client, remove_api_client, request)
        })
        .await
    }
}
