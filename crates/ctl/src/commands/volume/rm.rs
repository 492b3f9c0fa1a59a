//! `swarmctl volume rm`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::NodeFlag;
use crate::batch;
use crate::client::Client;

/// Options for `volume rm`.
#[derive(Args, Debug)]
pub struct RmFlags {
    /// Do not fail if a volume does not exist
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    node: NodeFlag,
    /// Volume names
    #[arg(value_name = "VOLUME", required = true, value_parser = NonEmptyStringValueParser::new())]
    volumes: Vec<String>,
}

impl RmFlags {
    /// Removes each volume.
    pub async fn run(self, client: &Client) -> Result<()> {
        let engine = self.node.engine(client);
        batch::apply(&self.volumes, async |name| Ok(engine.remove_volume(name, self.force).await?))
            .await
    }
}
