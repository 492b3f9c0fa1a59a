//! Commands on the registry that the cluster runs for itself.

mod build_image;
mod create;
mod inspect;
mod ls;
mod rm;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Commands on the cluster's own registry.
#[derive(Subcommand, Debug)]
pub enum RegistryCommand {
    /// Run a registry that managers push to and all tasks can use
    Create(create::CreateFlags),
    /// Show its names, its certificate and its login, for machines that are no nodes
    Inspect(inspect::InspectFlags),
    /// Show the registry
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Remove the registry; the volume with its images stays
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
}

impl RegistryCommand {
    /// Runs it.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
        }
    }
}
