//! `swarmctl volume copy ls`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::text::size::format_decimal;
use swarm_docker_types::display::format_ago;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::{ListVolumeCopiesRequest, VolumeCopy, VolumeCopyRole};

use crate::client::{Client, call};
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("VOLUME", "Volume"),
    ("NODE", "Node"),
    ("STATUS", "Status"),
    ("SIZE", "Size"),
    ("CREATED", "Created"),
    ("RETIRED", "Retired"),
];

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
    /// Volume name (default: all managed and removed volumes)
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: Option<String>,
}

impl LsFlags {
    /// Lists the copies, starting with the current one of each volume.
    pub async fn run(self, client: &Client) -> Result<()> {
        let copies = fetch(client, self.volume.as_deref().unwrap_or_default()).await?;
        let rows = copies.iter().map(row).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list)
    }
}

/// Returns the copies of the volume `name`, or of all volumes if it is empty.
pub async fn fetch(client: &Client, name: &str) -> Result<Vec<VolumeCopy>> {
    let request = ListVolumeCopiesRequest { volume: name.to_owned() };
    Ok(call!(client, list_volume_copies, request)?.copies)
}

/// Converts a copy to a row.
pub fn row(copy: &VolumeCopy) -> Record {
    let was_never_current = copy.expires_at.is_some() && copy.retired_at.is_none();
    let status = match copy.role() {
        VolumeCopyRole::Outdated | VolumeCopyRole::Removed if was_never_current => "unused",
        VolumeCopyRole::Current => "current",
        VolumeCopyRole::Conflicting => "conflicting",
        VolumeCopyRole::Outdated => "outdated",
        VolumeCopyRole::Removed => "removed",
        VolumeCopyRole::Unmanaged => "unmanaged",
        VolumeCopyRole::Standby => "standby",
        VolumeCopyRole::Kept => "kept",
        VolumeCopyRole::Snapshot => "snapshot",
    };

    let now = SystemTime::now();
    Record::new()
        .set("ID", &copy.id)
        .set("Volume", &copy.volume_name)
        .set("Node", &copy.hostname)
        .set("Status", status)
        .set("Generation", copy.copy.as_ref().map_or(0, |copy| copy.generation))
        .set("Size", format_decimal(copy.size_bytes))
        .set("SizeBytes", copy.size_bytes)
        .set("Created", format_ago(copy.created_at.as_ref(), now))
        .set("CreatedAt", rfc3339(copy.created_at.as_ref()))
        .set("Retired", format_ago(copy.retired_at.as_ref(), now))
        .set("RetiredAt", rfc3339(copy.retired_at.as_ref()))
        .set("ExpiresAt", rfc3339(copy.expires_at.as_ref()))
}
