//! `swarmctl volume rm`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::NodeFlag;
use crate::client::Client;
use crate::error::join_errors;
use crate::output;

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
        let (engine, mut errors) = (self.node.engine(client), Vec::new());
        for name in &self.volumes {
            match engine.remove_volume(name, self.force).await {
                Ok(()) => output::line(name)?,
                Err(error) => errors.push(error.into()),
            }
        }
        join_errors(errors)
    }
}
