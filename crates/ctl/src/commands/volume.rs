//! `swarmctl volume`: manages the volumes of nodes, and moves, backs up and restores managed
//! volumes.

mod abandon;
mod backup;
mod cancel;
mod copy;
mod create;
mod failover;
mod inspect;
mod lookup;
mod ls;
mod move_to;
mod operation;
mod prune;
mod restore;
mod rm;
mod verify;

use anyhow::Result;
use clap::{Args, Subcommand};

pub use self::lookup::find_services;
use crate::client::Client;
use crate::commands::system::NodeFlag;

// The `--target` option.
#[derive(Args, Debug)]
struct TargetFlag {
    /// Backup target (default: the target in the volume's backup policy, or the only target)
    #[arg(long, value_name = "BACKUP_TARGET")]
    target: Option<String>,
}

impl TargetFlag {
    /// Returns the target name, or an empty string to let the managers choose.
    fn into_name(self) -> String {
        self.target.unwrap_or_default()
    }
}

/// Subcommands of `swarmctl volume`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum VolumeCommand {
    /// Give up the data of a volume, so that its tasks start with an empty one
    Abandon(abandon::AbandonFlags),
    /// Create and list the backups of a volume
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Cancel the move, backup, restore, verification or failover of a volume
    Cancel(cancel::CancelFlags),
    /// List, promote and remove the copies that nodes keep of managed volumes
    #[command(subcommand)]
    Copy(copy::CopyCommand),
    /// Create a volume
    Create(create::CreateFlags),
    /// Continue with the standby copy of a volume, without the writes since its last refresh
    Failover(failover::FailoverFlags),
    /// Show details of volumes
    Inspect(inspect::InspectFlags),
    /// List the volumes of all nodes
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Move a volume and its tasks to another node
    Move(move_to::MoveFlags),
    /// Remove unused local volumes
    Prune(prune::PruneFlags),
    /// Restore a volume from a backup
    Restore(restore::RestoreFlags),
    /// Remove volumes. The data of a managed volume is retained for a day
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Check that the latest backup of a volume can be restored
    Verify(verify::VerifyFlags),
}

impl VolumeCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Abandon(flags) => flags.run(client).await,
            Self::Backup(command) => command.run(client).await,
            Self::Cancel(flags) => flags.run(client).await,
            Self::Copy(command) => command.run(client).await,
            Self::Create(flags) => flags.run(client).await,
            Self::Failover(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Move(flags) => flags.run(client).await,
            Self::Prune(flags) => flags.run(client).await,
            Self::Restore(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Verify(flags) => flags.run(client).await,
        }
    }
}
