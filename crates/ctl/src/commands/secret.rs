//! `swarmctl secret`: manages secrets.

mod create;
mod inspect;
mod ls;
mod rm;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;
use crate::commands::data_object;

/// Subcommands of `swarmctl secret`.
#[derive(Subcommand, Debug)]
pub enum SecretCommand {
    /// Create a secret with data read from STDIN or a file
    Create(create::CreateFlags),
    /// List secrets
    #[command(alias = "list")]
    Ls(data_object::LsFlags),
    /// Show details of secrets
    Inspect(inspect::InspectFlags),
    /// Remove secrets
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
}

impl SecretCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Ls(flags) => ls::run(flags, client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
        }
    }
}
