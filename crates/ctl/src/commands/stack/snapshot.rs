//! `swarmctl stack snapshot`: manages the copies of all volumes of a stack from one instant.

mod create;
pub(super) mod ls;
mod rm;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `swarmctl stack snapshot`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum SnapshotCommand {
    /// Copy all volumes of a stack at one instant, while its services keep running
    Create(create::CreateFlags),
    /// List the snapshots of a stack
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Remove snapshots, or cancel one that is being taken
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
}

impl SnapshotCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
        }
    }
}
