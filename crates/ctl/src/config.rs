//! `swarmctl config`: manages configs.

mod create;
mod inspect;
mod ls;
mod rm;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `config`.
#[derive(Subcommand, Debug)]
pub enum ConfigCommand {
    /// Create a config from a file or STDIN
    Create(create::CreateFlags),
    /// List configs
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Display detailed information on one or more configs
    Inspect(inspect::InspectFlags),
    /// Remove one or more configs
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
}

impl ConfigCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
        }
    }
}
