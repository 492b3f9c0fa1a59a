//! `swarmctl network`: manages networks.

mod connect;
mod create;
mod df;
mod disconnect;
mod in_use;
mod inspect;
mod ls;
mod predefined;
mod prune;
mod rm;
mod rotate_keys;
mod update;
mod verify;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `network`.
#[derive(Subcommand, Debug)]
pub enum NetworkCommand {
    /// Create a network
    Create(Box<create::CreateFlags>),
    /// List networks
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Show details of networks
    Inspect(inspect::InspectFlags),
    /// Verify connectivity, encryption and spoofing protection between nodes
    Verify(verify::VerifyFlags),
    /// Show IP address usage, or estimate the usage after scaling
    Df(df::DfFlags),
    /// Update the labels or expand the subnets of a network
    Update(update::UpdateFlags),
    /// Rotate the network encryption keys now (also done automatically every 12 hours)
    RotateKeys(rotate_keys::RotateKeysFlags),
    /// Remove networks
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Remove all unused networks
    Prune(prune::PruneFlags),
    /// Connect a running task to a network until the task exits
    Connect(connect::ConnectFlags),
    /// Disconnect a task from a network
    Disconnect(disconnect::DisconnectFlags),
}

impl NetworkCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Verify(flags) => flags.run(client).await,
            Self::Df(flags) => flags.run(client).await,
            Self::Update(flags) => flags.run(client).await,
            Self::RotateKeys(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Prune(flags) => flags.run(client).await,
            Self::Connect(flags) => flags.run(client).await,
            Self::Disconnect(flags) => flags.run(client).await,
        }
    }
}
