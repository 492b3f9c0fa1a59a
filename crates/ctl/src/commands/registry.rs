//! `swarmctl registry`: manages the built-in image registry of the cluster.

mod build_image;
mod cache;
mod create;
mod destroy;
mod gc;
mod inspect;
mod ls;
mod promote;
mod retention;
mod rm;
mod service_flags;
mod status;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `swarmctl registry`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum RegistryCommand {
    /// Manage pull-through caches of other registries
    #[command(subcommand)]
    Cache(cache::CacheCommand),
    /// Create the built-in registry, which managers push to and all tasks pull from
    Create(create::CreateFlags),
    /// Remove the built-in registry, keeping its image volume
    Destroy(destroy::DestroyFlags),
    /// Remove expired images that are not in use, and free the disk space of removed images
    Gc(gc::GcFlags),
    /// Display the hostnames, certificate and credentials needed by external clients
    Inspect(inspect::InspectFlags),
    /// Copy an image with its platforms, signatures and attestations to another repository
    Promote(promote::PromoteFlags),
    /// List the images in the built-in registry
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Manage the rules that select which images to keep
    #[command(subcommand)]
    Retention(retention::RetentionCommand),
    /// Remove images from the built-in registry (to remove the registry, use "destroy")
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Show the address and replicas of the built-in registry
    Status(status::StatusFlags),
}

impl RegistryCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Cache(command) => command.run(client).await,
            Self::Create(flags) => flags.run(client).await,
            Self::Promote(flags) => flags.run(client).await,
            Self::Destroy(flags) => flags.run(client).await,
            Self::Gc(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Retention(command) => command.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Status(flags) => flags.run(client).await,
        }
    }
}
