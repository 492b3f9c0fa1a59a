//! `swarmctl trust`: manages the keys and rules that decide which images may run.

mod key;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `swarmctl trust`.
#[derive(Subcommand, Debug)]
pub enum TrustCommand {
    /// Manage the keys that sign and verify images
    #[command(subcommand)]
    Key(key::KeyCommand),
}

impl TrustCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Key(command) => command.run(client).await,
        }
    }
}
