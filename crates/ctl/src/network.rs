//! Commands on networks.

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

/// Commands on networks.
#[derive(Subcommand, Debug)]
pub enum NetworkCommand {
    /// Make a network
    Create(Box<create::CreateFlags>),
    /// List networks
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Show networks in detail
    Inspect(inspect::InspectFlags),
    /// Try the ways between nodes: do packets arrive, can they be read on the wire, do forged ones get in
    Verify(verify::VerifyFlags),
    /// Show how many addresses are used and free, and what a change would take
    Df(df::DfFlags),
    /// Change labels, or grow the subnets of a network while it is used
    Update(update::UpdateFlags),
    /// Give every node a new key for encrypted networks, which also happens by itself every 12 hours
    RotateKeys(rotate_keys::RotateKeysFlags),
    /// Remove networks
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Remove all networks that no service uses
    Prune(prune::PruneFlags),
    /// Take a running task into one more network, until it ends
    Connect(connect::ConnectFlags),
    /// Take a task out of a network to which it was connected
    Disconnect(disconnect::DisconnectFlags),
}

impl NetworkCommand {
    /// Runs it.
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
