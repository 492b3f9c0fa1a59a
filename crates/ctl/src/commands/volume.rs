//! `swarmctl volume`: manages the volumes of a node.

mod create;
mod inspect;
mod ls;
mod prune;
mod rm;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;
use crate::commands::system::NodeFlag;

/// Subcommands of `swarmctl volume`.
#[derive(Subcommand, Debug)]
pub enum VolumeCommand {
    /// Create a volume
    Create(create::CreateFlags),
    /// Show details of volumes
    Inspect(inspect::InspectFlags),
    /// List volumes
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Remove unused local volumes
    Prune(prune::PruneFlags),
    /// Remove volumes and their data
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
}

impl VolumeCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Prune(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
        }
    }
}
