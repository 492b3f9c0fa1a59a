//! `swarmctl client rm`.

use anyhow::Result;
use clap::Args;
use swarm_api::RemoveApiClientRequest;

use crate::client::{Client, call};
use crate::error::join_errors;
use crate::output;

/// Options for `client rm`.
#[derive(Args, Debug)]
pub struct RmFlags {
    /// Clients to remove
    #[arg(value_name = "CLIENT", required = true)]
    clients: Vec<String>,
}

impl RmFlags {
    /// Removes the clients.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut errors = Vec::new();
        for name in self.clients {
            match call!(client, remove_api_client, RemoveApiClientRequest { client: name.clone() })
            {
                Ok(_) => output::line(name)?,
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }
}
