//! `swarmctl backup-target ls`.

use std::time::SystemTime;

use anyhow::{Result, ensure};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::text::size::format_decimal;
use swarm_api::{Backup, BackupTarget, id};
use swarm_docker_types::display::format_ago;
use swarm_rpc::{ListBackupTargetContentsRequest, ListBackupsRequest};

use crate::client::{Client, call};
use crate::commands::cluster::get_cluster;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("URL", "URL"),
    ("CLUSTER SNAPSHOTS", "ClusterSnapshots"),
    ("LAST SNAPSHOT", "LastSnapshot"),
    ("ERROR", "Error"),
];

const CONTENT_COLUMNS: &[Column] = &[
    ("TYPE", "Type"),
    ("NAME", "Name"),
    ("BACKUPS", "Backups"),
    ("LATEST", "Latest"),
    ("CREATED", "CreatedSince"),
    ("SIZE", "Size"),
    ("ERROR", "Error"),
];

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
    /// List the volumes and cluster snapshots in this target
    #[arg(value_name = "BACKUP_TARGET", value_parser = NonEmptyStringValueParser::new())]
    target: Option<String>,
}

impl LsFlags {
    /// Lists the targets, or the contents of one.
    pub async fn run(self, client: &Client) -> Result<()> {
        if let Some(target) = &self.target {
            return list_contents(client, target, &self.list).await;
        }

        let targets = get_cluster(client).await?.backup_targets;
        let now = SystemTime::now();
        let rows = targets.iter().map(|target| row(target, now)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(&self.list)
    }
}

/// Prints a row for each repository in a target. Fails afterwards if one could not be read.
async fn list_contents(client: &Client, target: &str, flags: &ListFlags) -> Result<()> {
    let reader = client.with_repository_timeout();
    let request = ListBackupTargetContentsRequest { target: target.into() };
    let contents =
        call!(reader, list_backup_target_contents, request)?.contents.unwrap_or_default();

    let mut rows = Vec::new();
    if !contents.cluster_snapshots.is_empty() && !flags.quiet {
        rows.push(content_row("cluster", "", &contents.cluster_snapshots));
    }

    let mut failures = 0;
    for name in &contents.volumes {
        let request =
            ListBackupsRequest { volume: name.clone(), target: target.into(), node: String::new() };
        match call!(reader, list_backups, request) {
            Ok(response) => rows.push(content_row("volume", name, &response.backups)),
            Err(error) => {
                failures += 1;
                rows.push(content_row("volume", name, &[]).set("Error", error.to_string()));
            }
        }
    }

    Listing { columns: CONTENT_COLUMNS, rows, quiet_field: "Name" }.print(flags)?;
    ensure!(failures == 0, "failed to read the backups of {failures} of the volumes");
    Ok(())
}

fn content_row(kind: &str, name: &str, backups: &[Backup]) -> Record {
    let latest = backups.last();
    let created_at = latest.and_then(|backup| backup.created_at.as_ref());
    Record::new()
        .set("Type", kind)
        .set("Name", name)
        .set("Backups", backups.len())
        .set("Latest", latest.map_or("", |backup| id::short(&backup.id)))
        .set("CreatedSince", format_ago(created_at, SystemTime::now()))
        .set("Size", latest.map(|backup| format_decimal(backup.size_bytes)).unwrap_or_default())
        .set("Error", "")
}

fn row(target: &BackupTarget, now: SystemTime) -> Record {
    let uploaded_at = target.last_snapshot.as_ref().and_then(|backup| backup.created_at.as_ref());
    Record::new()
        .set("Name", &target.name)
        .set("URL", &target.url)
        .set("Region", &target.region)
        .set("Local", target.is_local)
        .set("ClusterSnapshots", target.cluster_snapshots)
        .set("LastSnapshot", format_ago(uploaded_at, now))
        .set("Error", &target.snapshot_error)
}
