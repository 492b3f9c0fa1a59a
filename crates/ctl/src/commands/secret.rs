//! `swarmctl secret`: manages secrets.

mod age_key;
mod create;
mod inspect;
mod ls;
mod rm;
mod sops;
mod update;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;
use crate::commands::data_object;

/// Subcommands of `swarmctl secret`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum SecretCommand {
    /// Create a secret with data read from STDIN or a file
    Create(create::CreateFlags),
    /// Replace the data of a secret and update the services that use it
    Update(update::UpdateFlags),
    /// Print the public key for encrypting files with SOPS
    AgeKey(age_key::AgeKeyFlags),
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
            Self::Update(flags) => flags.run(client).await,
            Self::AgeKey(flags) => flags.run(client).await,
            Self::Ls(flags) => ls::run(flags, client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
        }
    }
}
