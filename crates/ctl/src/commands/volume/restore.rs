//! `swarmctl volume restore`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::{BackupConsistency, id};
use swarm_rpc::RestoreVolumeRequest;

use super::TargetFlag;
use super::operation::{DetachFlag, Outcome};
use crate::client::{Client, call};
use crate::input::time::parse_since;

#[derive(Args, Debug)]
pub struct RestoreFlags {
    #[command(flatten)]
    target: TargetFlag,
    /// Volume to create or replace (default: the volume that was backed up)
    #[arg(long, value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    to: Option<String>,
    /// Restore the latest backup created at or before a timestamp (e.g., 2026-01-02T15:04:05Z) or
    /// relative time (e.g., 24h)
    #[arg(long, value_name = "TIME", conflicts_with = "backup")]
    at: Option<String>,
    /// ID of the backup to restore (default: the latest backup)
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    backup: Option<String>,
    /// Node to restore to (default: the volume's node if it is ready, or a node on which its
    /// services can run)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Replace the volume specified with --to if it exists
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    detach: DetachFlag,
    /// Name of the volume that was backed up
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
}

impl RestoreFlags {
    /// Restores a backup and waits for the volume's tasks to run with it.
    pub async fn run(self, client: &Client) -> Result<()> {
        let to = self.to.filter(|to| *to != self.volume);
        let request = RestoreVolumeRequest {
            volume: self.volume,
            target: self.target.into_name(),
            to: to.unwrap_or_default(),
            force: self.force,
            at: self.at.map(|text| parse_since(&text, SystemTime::now())).transpose()?,
            backup_id: self.backup.unwrap_or_default(),
            node: self.node.unwrap_or_default(),
        };

        let reader = client.with_repository_timeout();
        let started = call!(reader, restore_volume, request)?;
        self.detach.wait(client, started, describe).await
    }
}

fn describe(Outcome { volumes, hostname, backup, .. }: &Outcome) -> String {
    let note = match backup.consistency() {
        BackupConsistency::Dump => {
            "\nOnly the dump is consistent: the other files were backed up while in use."
        }
        _ => "",
    };

    let id = id::short(&backup.id);
    let volumes = volumes.join(", ");
    format!("restored backup {id} to {volumes} on {hostname}{note}")
}
