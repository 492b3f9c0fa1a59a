//! `swarmctl cluster snapshot`: manages snapshots of the cluster state.

mod inspect;
mod key;
mod ls;
mod save;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;
use crate::client::target::DaemonTarget;

/// Subcommands of `cluster snapshot`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum SnapshotCommand {
    /// Save the state of the running cluster to a file or a backup target
    Save(save::SaveFlags),
    /// Verify a snapshot and display its contents
    Inspect(inspect::InspectFlags),
    /// List the automatic snapshots stored on this manager
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Display or rotate the recovery key that decrypts snapshots
    Key(key::KeyFlags),
}

impl SnapshotCommand {
    /// Runs the subcommand, connecting to `target` only if it requires a daemon.
    pub async fn run(self, target: &DaemonTarget) -> Result<()> {
        match self {
            Self::Save(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Inspect(flags) => flags.run(),
            Self::Ls(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Key(flags) => flags.run(&Client::connect(target).await?).await,
        }
    }
}
