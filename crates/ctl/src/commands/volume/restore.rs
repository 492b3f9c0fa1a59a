//! `swarmctl volume restore`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::text::size::format_decimal;
use swarm_api::{BackupConsistency, id};
use swarm_rpc::{ListVolumesRequest, RestoreVolumeRequest};

use super::TargetFlag;
use super::operation::{DetachFlag, Outcome};
use crate::client::{Client, call};
use crate::input;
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
    /// Skip the confirmation prompt for replacing available data
    #[arg(short, long)]
    yes: bool,
    /// State that the volume's node, which is down, no longer runs its tasks
    #[arg(long)]
    node_is_off: bool,
    /// Restore the files of a dump backup without loading the dump. A database must not start on
    /// them
    #[arg(long)]
    files_only: bool,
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
        let mut force = self.force || (self.yes && to.is_none());
        if to.is_none()
            && !force
            && let Some(warning) = describe_replacement(client, &self.volume).await?
        {
            if !input::confirm_with_hint(&warning, "--yes").await? {
                return Ok(());
            }
            force = true;
        }

        let request = RestoreVolumeRequest {
            volume: self.volume,
            target: self.target.into_name(),
            to: to.unwrap_or_default(),
            force,
            node_is_off: self.node_is_off,
            files_only: self.files_only,
            at: self.at.map(|text| parse_since(&text, SystemTime::now())).transpose()?,
            backup_id: self.backup.unwrap_or_default(),
            node: self.node.unwrap_or_default(),
        };

        let reader = client.with_repository_timeout();
        let started = call!(reader, restore_volume, request)?;
        self.detach.wait(client, started, describe).await
    }
}

/// Describes the data that a restore of the volume `name` would replace, if it is available.
async fn describe_replacement(client: &Client, name: &str) -> Result<Option<String>> {
    let summaries =
        call!(client, list_volumes, ListVolumesRequest { name: name.to_owned(), cursor: None })?
            .volumes;
    let managed = summaries.iter().find(|summary| summary.volume.is_some());
    let Some(summary) = managed.or(summaries.first()) else { return Ok(None) };
    if !summary.unavailable_reason.is_empty() || summary.node_id.is_empty() {
        return Ok(None);
    }

    let size = format_decimal(summary.size_bytes);
    Ok(Some(format!(
        "This replaces the data of volume {name} ({size} on node {}) and restarts its tasks. The \
         replaced data is retained for a day",
        summary.hostname
    )))
}

fn describe(outcome: &Outcome) -> String {
    let Outcome { volumes, hostname, backup, .. } = outcome;
    let note = match backup.consistency() {
        BackupConsistency::Dump if outcome.has_restore_command => ", and loaded its dump",
        BackupConsistency::Dump => {
            "\nOnly the dump is consistent: do not start a database on the other files, which were \
             backed up while in use."
        }
        _ => "",
    };

    let id = id::short(&backup.id);
    let volumes = volumes.join(", ");
    format!("restored backup {id} to {volumes} on {hostname}{note}")
}
