//! `swarmctl volume backup ls`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::text::size::format_decimal;
use swarm_api::{Backup, id};
use swarm_docker_types::time::rfc3339;
use swarm_rpc::ListBackupsRequest;

use crate::client::{Client, call};
use crate::commands::volume::TargetFlag;
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("CREATED", "_CreatedAt"),
    ("SIZE", "Size"),
    ("ADDED", "Added"),
    ("CONSISTENCY", "Consistency"),
    ("NODE", "Node"),
    ("NOTE", "Note"),
];

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    target: TargetFlag,
    /// Node that reads the backups (default: the volume's node if it is ready, or the leader)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    #[command(flatten)]
    list: ListFlags,
    /// Volume name
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
}

impl LsFlags {
    /// Lists the backups, oldest first.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = ListBackupsRequest {
            volume: self.volume.clone(),
            target: self.target.into_name(),
            node: self.node.unwrap_or_default(),
        };
        let reader = client.with_repository_timeout();
        let response = call!(reader, list_backups, request)?;

        if response.backups.is_empty() {
            output::diagnostic(format_args!(
                "backup target {} has no backups of volume {}",
                response.target, self.volume
            ));
        }

        let other_count =
            response.backups.iter().filter(|backup| !backup.other_owner.is_empty()).count();
        if other_count > 0 {
            output::diagnostic(format_args!(
                "warning: backups from another cluster, or from before a recovery, never expire \
                 ({other_count} in this list): delete them with `restic forget` when you no longer \
                 need them"
            ));
        }

        let rows = response.backups.iter().map(|backup| table_row(backup, self.no_trunc)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list)
    }
}

/// Adds the time for the table. It is rounded up to a second, because `volume restore --at` would
/// select the previous backup with an earlier time.
fn table_row(backup: &Backup, no_trunc: bool) -> Record {
    let seconds =
        backup.created_at.map(|time| time.seconds.saturating_add((time.nanos > 0).into()));
    row(backup, no_trunc).set("_CreatedAt", seconds.map(output::format_time).unwrap_or_default())
}

/// Converts a backup to a row. The time is exact, so that `volume restore --at` selects this backup
/// with it.
pub fn row(backup: &Backup, no_trunc: bool) -> Record {
    Record::new()
        .set("ID", if no_trunc { backup.id.as_str() } else { id::short(&backup.id) })
        .set("CreatedAt", rfc3339(backup.created_at.as_ref()))
        .set("Size", format_decimal(backup.size_bytes))
        .set("SizeBytes", backup.size_bytes)
        .set("Added", format_decimal(backup.added_bytes))
        .set("AddedBytes", backup.added_bytes)
        .set("Consistency", backup.consistency().name())
        .set("Node", &backup.hostname)
        .set("Note", note(backup))
}

fn note(backup: &Backup) -> &'static str {
    match (backup.shrunk_from_bytes > 0, backup.other_owner.is_empty()) {
        (false, true) => "",
        (true, true) => "shrunk",
        (false, false) => "other cluster",
        (true, false) => "shrunk, other cluster",
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::time::from_nanos;

    use super::*;

    #[test]
    fn time_in_the_table_is_not_before_the_backup() {
        let backup = Backup { created_at: Some(from_nanos(1_200_000_000)), ..Default::default() };
        let row = table_row(&backup, false);

        assert_eq!(row["_CreatedAt"], "1970-01-01T00:00:02Z");
        assert_eq!(row["CreatedAt"], "1970-01-01T00:00:01.200000000Z");
    }
}
