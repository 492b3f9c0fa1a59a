//! `swarmctl manifest`: manages multi-platform manifest lists, as in Docker. Lists are kept in the
//! image store of the connected node.

mod annotate;
mod create;
mod inspect;
mod push;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `manifest`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum ManifestCommand {
    /// Set the platform of an image in a manifest list
    Annotate(annotate::AnnotateFlags),
    /// Combine images for multiple platforms into a local manifest list
    Create(create::CreateFlags),
    /// Show details of a local or remote manifest or manifest list
    Inspect(inspect::InspectFlags),
    /// Push a manifest list and its images to a registry
    Push(push::PushFlags),
}

impl ManifestCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Annotate(flags) => flags.run(client).await,
            Self::Create(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Push(flags) => flags.run(client).await,
        }
    }
}
