//! `swarmctl trust`: manages the keys and rules that decide which images may run.

mod key;
mod policy;
mod status;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `swarmctl trust`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum TrustCommand {
    /// Manage the keys that sign and verify images
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Manage the rules that decide which images may run
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// List the services and running containers that violate the policy
    Status(status::StatusFlags),
}

impl TrustCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Key(command) => command.run(client).await,
            Self::Policy(command) => command.run(client).await,
            Self::Status(flags) => flags.run(client).await,
        }
    }
}
