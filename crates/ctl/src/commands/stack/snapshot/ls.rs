//! `swarmctl stack snapshot ls`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::id::short;
use swarm_api::text::size::format_decimal;
use swarm_client::snapshot::{cause_name, state_name};
use swarm_docker_types::display::format_ago;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::{ListStackSnapshotsRequest, StackSnapshot};

use crate::client::{Client, call};
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("REVISION", "Revision"),
    ("CREATED", "Created"),
    ("CAUSE", "Cause"),
    ("SIZE", "Size"),
    ("STATUS", "Status"),
];

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl LsFlags {
    /// Lists the snapshots, oldest first.
    pub async fn run(self, client: &Client) -> Result<()> {
        let rows = fetch(client, &self.stack).await?.into_iter().map(row).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list)
    }
}

/// Returns the snapshots of a stack, oldest first.
pub async fn fetch(client: &Client, stack: &str) -> Result<Vec<StackSnapshot>> {
    let request = ListStackSnapshotsRequest { stack: stack.to_owned() };
    Ok(call!(client, list_stack_snapshots, request)?.snapshots)
}

fn row(listed: StackSnapshot) -> Record {
    let status = state_name(listed.state());
    let snapshot = listed.snapshot.unwrap_or_default();

    Record::new()
        .set("ID", short(&snapshot.id))
        .set("Revision", snapshot.revision)
        .set("Created", format_ago(snapshot.captured_at.as_ref(), SystemTime::now()))
        .set("CreatedAt", rfc3339(snapshot.captured_at.as_ref()))
        .set("Cause", cause_name(snapshot.cause()))
        .set("Size", format_decimal(listed.size_bytes))
        .set("SizeBytes", listed.size_bytes)
        .set("Status", status)
        .set("Volumes", listed.volumes.join(","))
}
