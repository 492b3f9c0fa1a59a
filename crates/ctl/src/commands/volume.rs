//! `swarmctl volume`: manages the volumes of nodes, and moves, backs up and restores managed
//! volumes.

mod abandon;
mod backup;
mod backups;
mod cancel;
mod copies;
mod create;
mod discard;
mod failover;
mod inspect;
mod lookup;
mod ls;
mod move_to;
mod operation;
mod promote;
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
    /// Back up a volume, which briefly stops its tasks unless it has a dump command
    ///
    /// With a dump command (--before, or x-backup.before in the Compose file), the tasks keep
    /// running.
    ///
    /// Otherwise, the files are uploaded while the tasks run. The tasks are then stopped for a final
    /// pass, which reads only the files that have changed in the meantime. On XFS and Btrfs, the
    /// tasks are not stopped, but paused while the files are cloned.
    Backup(backup::BackupFlags),
    /// List the backups of a volume
    Backups(backups::BackupsFlags),
    /// Cancel the move, backup, restore, verification or failover of a volume
    Cancel(cancel::CancelFlags),
    /// List the current, standby, conflicting and retained copies of managed volumes
    Copies(copies::CopiesFlags),
    /// Create a volume
    Create(create::CreateFlags),
    /// Delete an outdated copy of a volume, or one that a failover has kept
    Discard(discard::DiscardFlags),
    /// Continue with the standby copy of a volume, without the writes since its last pass
    Failover(failover::FailoverFlags),
    /// Show details of volumes
    Inspect(inspect::InspectFlags),
    /// List the volumes of all nodes
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Move a volume and its tasks to another node
    Move(move_to::MoveFlags),
    /// Make an existing copy of a volume the current one
    Promote(promote::PromoteFlags),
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
            Self::Backup(flags) => flags.run(client).await,
            Self::Backups(flags) => flags.run(client).await,
            Self::Cancel(flags) => flags.run(client).await,
            Self::Copies(flags) => flags.run(client).await,
            Self::Create(flags) => flags.run(client).await,
            Self::Discard(flags) => flags.run(client).await,
            Self::Failover(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Move(flags) => flags.run(client).await,
            Self::Promote(flags) => flags.run(client).await,
            Self::Prune(flags) => flags.run(client).await,
            Self::Restore(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Verify(flags) => flags.run(client).await,
        }
    }
}
