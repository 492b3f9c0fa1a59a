//! `swarmctl registry`: manages the built-in image registry of the cluster.

mod build_image;
mod create;
mod inspect;
mod ls;
mod rm;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `swarmctl registry`.
#[derive(Subcommand, Debug)]
pub enum RegistryCommand {
    /// Create the built-in registry, which managers push to and all tasks pull from
    Create(create::CreateFlags),
    /// Display the hostnames, certificate and credentials needed by external clients
    Inspect(inspect::InspectFlags),
    /// Show the built-in registry
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Remove the built-in registry, keeping its image volume
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
}

impl RegistryCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
        }
    }
}
