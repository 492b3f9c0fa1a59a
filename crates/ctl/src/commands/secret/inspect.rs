//! `swarmctl secret inspect`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::GetSecretRequest;

use crate::batch;
use crate::client::{Client, call};
use crate::commands::data_object::format_metadata;
use crate::view::inspect::PrettyFlags;

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    pretty: PrettyFlags,
    /// Secret names or IDs
    #[arg(value_name = "SECRET", required = true)]
    secrets: Vec<String>,
}

impl InspectFlags {
    /// Prints detailed information on each secret.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (secrets, errors) = batch::find_all(&self.secrets, async |name| {
            let request = GetSecretRequest { secret: name.to_owned() };
            Ok(call!(client, get_secret, request)?.secret.unwrap_or_default())
        })
        .await;

        self.pretty.print(&secrets, errors, swarm_docker_types::secret::secret, format_metadata)
    }
}
