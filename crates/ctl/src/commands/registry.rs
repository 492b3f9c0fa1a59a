//! `swarmctl registry`: manages the built-in image registry of the cluster.

mod build_image;
mod cache;
mod create;
mod inspect;
mod ls;
mod promote;
mod rm;
mod service_flags;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `swarmctl registry`.
#[derive(Subcommand, Debug)]
pub enum RegistryCommand {
    /// Manage pull-through caches of other registries
    #[command(subcommand)]
    Cache(cache::CacheCommand),
    /// Create the built-in registry, which managers push to and all tasks pull from
    Create(create::CreateFlags),
    /// Display the hostnames, certificate and credentials needed by external clients
    Inspect(inspect::InspectFlags),
    /// Copy an image with its platforms, signatures and attestations to another repository
    Promote(promote::PromoteFlags),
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
            Self::Cache(command) => command.run(client).await,
            Self::Create(flags) => flags.run(client).await,
            Self::Promote(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
        }
    }
}
