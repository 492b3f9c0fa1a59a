//! `swarmctl client rm`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::RemoveApiClientRequest;

use crate::client::{Client, call};
use crate::{batch, output};

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Clients to remove
    #[arg(value_name = "CLIENT", required = true)]
    clients: Vec<String>,
}

impl RmFlags {
    /// Removes the clients.
    pub async fn run(self, client: &Client) -> Result<()> {
        batch::apply(&self.clients, async |name| revoke(client, name).await).await
    }
}

/// Removes the client, person or provider with this ID or name, and prints what remains.
pub async fn revoke(client: &Client, reference: &str) -> Result<()> {
    let request = RemoveApiClientRequest { client: reference.to_owned() };
    call!(client, remove_api_client, request)?.notes.iter().for_each(output::diagnostic);
    Ok(())
}
