//! `swarmctl volume copy`: manages the copies that nodes keep of managed volumes.

pub mod ls;
mod promote;
mod rm;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `swarmctl volume copy`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum CopyCommand {
    /// List the current, standby, conflicting and retained copies of managed volumes
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Make an existing copy of a volume the current one
    Promote(promote::PromoteFlags),
    /// Remove an outdated copy of a volume, or one that a failover has kept
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
}

impl CopyCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ls(flags) => flags.run(client).await,
            Self::Promote(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
        }
    }
}
