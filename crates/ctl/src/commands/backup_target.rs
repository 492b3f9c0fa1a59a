//! `swarmctl backup-target`: manages the locations that store the backups of volumes and cluster
//! snapshots.

mod create;
mod env;
mod flags;
mod ls;
mod rm;
mod update;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `swarmctl backup-target`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum BackupTargetCommand {
    /// Create a backup target
    #[command(after_help = create::AFTER_HELP)]
    Create(create::CreateFlags),
    /// Print the shell commands that configure restic for a repository
    Env(env::EnvFlags),
    /// List backup targets, or the contents of one
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Remove backup targets and their passwords, but not their backups
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Update a backup target
    Update(update::UpdateFlags),
}

impl BackupTargetCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Env(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Update(flags) => flags.run(client).await,
        }
    }
}
