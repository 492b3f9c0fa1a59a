//! `swarmctl secret rm`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::RemoveSecretRequest;

use crate::batch;
use crate::client::{Client, call};

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Secret names or IDs
    #[arg(value_name = "SECRET", required = true)]
    secrets: Vec<String>,
}

impl RmFlags {
    /// Removes each secret.
    pub async fn run(self, client: &Client) -> Result<()> {
        batch::apply(&self.secrets, async |name| {
            let request = RemoveSecretRequest { secret: name.to_owned(), may_remove_stack: false };
            call!(client, remove_secret, request)
        })
        .await
    }
}
