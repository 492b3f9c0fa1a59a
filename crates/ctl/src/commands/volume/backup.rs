//! `swarmctl volume backup`: creates and lists the backups of a volume.

mod create;
pub mod ls;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `swarmctl volume backup`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum BackupCommand {
    /// Back up a volume, which briefly stops its tasks unless it has a dump command
    ///
    /// With a dump command (--before, or x-backup.before in the Compose file), the tasks keep
    /// running.
    ///
    /// Otherwise, the files are uploaded while the tasks run. The tasks are then stopped for a final
    /// round, which reads only the files that have changed in the meantime. On XFS and Btrfs, the
    /// tasks are not stopped, but paused while the files are cloned.
    Create(create::CreateFlags),
    /// List the backups of a volume
    #[command(alias = "list")]
    Ls(ls::LsFlags),
}

impl BackupCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
        }
    }
}
