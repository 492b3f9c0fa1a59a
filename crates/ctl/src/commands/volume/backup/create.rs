//! `swarmctl volume backup create`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::id;
use swarm_api::text::size::format_decimal;
use swarm_rpc::BackupVolumeRequest;

use crate::client::{Client, call};
use crate::commands::volume::TargetFlag;
use crate::commands::volume::operation::{DetachFlag, Outcome};

#[derive(Args, Debug)]
pub struct CreateFlags {
    #[command(flatten)]
    target: TargetFlag,
    /// Shell command that runs in the task's container and writes a dump into the volume (default:
    /// the command in the volume's backup policy)
    #[arg(long, value_name = "COMMAND")]
    before: Option<String>,
    /// Count the backup as regular even if it is less than half the size of the previous one
    #[arg(long)]
    accept_shrink: bool,
    /// Create the repository even though the earlier backups are missing from the target
    #[arg(long)]
    new_repository: bool,
    #[command(flatten)]
    detach: DetachFlag,
    /// Volume name
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
}

impl CreateFlags {
    /// Creates a backup and prints its ID, sizes and consistency method.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = BackupVolumeRequest {
            volume: self.volume,
            target: self.target.into_name(),
            before: self.before.unwrap_or_default(),
            accept_shrink: self.accept_shrink,
            new_repository: self.new_repository,
        };
        let started = call!(client, backup_volume, request)?;
        self.detach.wait(client, started, describe).await
    }
}

fn describe(Outcome { backup, volumes, .. }: &Outcome) -> String {
    let id = id::short(&backup.id);
    let size = format_decimal(backup.size_bytes);
    let added = format_decimal(backup.added_bytes);
    let consistency = backup.consistency().name();

    let mut text =
        format!("created backup {id} (size: {size}, added: {added}, consistency: {consistency})");
    if backup.consistency() == swarm_api::BackupConsistency::Dump {
        text += &format!(
            "\nTo check that your restore command can load the dump, run 'swarmctl volume verify {}'.",
            volumes.join(" ")
        );
    }
    text
}
