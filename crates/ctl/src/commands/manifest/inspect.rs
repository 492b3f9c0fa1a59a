//! `swarmctl manifest inspect`.

use anyhow::{Context, Result};
use clap::Args;
use serde_json::Value;
use swarm_rpc::GetManifestRequest;

use crate::client::{Client, into_local_response};
use crate::output::format::OutputFormat;
use crate::view::inspect::{FormatFlags, InspectFormat};
use crate::{output, registry_auth};

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    format: FormatFlags,
    /// Name of a manifest list or image
    #[arg(value_name = "NAME")]
    name: String,
}

impl InspectFlags {
    /// Prints the manifest.
    pub async fn run(self, client: &Client) -> Result<()> {
        let auth = registry_auth::try_auth_for(&self.name).await;
        let request = GetManifestRequest { reference: self.name, auth };
        let document = into_local_response(client.images().get_manifest(request).await)?.document;

        let document: Value =
            serde_json::from_slice(&document).context("invalid JSON in manifest")?;
        let format = self.format.parse()?.unwrap_or(InspectFormat::Document(OutputFormat::Json));
        Ok(output::write_bytes(format.render(&document)?.as_bytes())?)
    }
}
