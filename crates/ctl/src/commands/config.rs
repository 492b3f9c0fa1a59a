//! `swarmctl config`: manages configs.

mod create;
mod inspect;
mod ls;
mod rm;
mod update;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;
use crate::commands::data_object;

/// Subcommands of `config`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum ConfigCommand {
    /// Create a config with data read from STDIN or a file
    Create(create::CreateFlags),
    /// Replace the data of a config and update the services that use it
    Update(update::UpdateFlags),
    /// List configs
    #[command(alias = "list")]
    Ls(data_object::LsFlags),
    /// Show details of configs
    Inspect(inspect::InspectFlags),
    /// Remove configs
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
}

impl ConfigCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Update(flags) => flags.run(client).await,
            Self::Ls(flags) => ls::run(flags, client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
        }
    }
}
