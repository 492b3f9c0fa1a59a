//! `swarmctl cluster snapshot ls`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_docker_types::display::format_ago;
use swarm_rpc::{ListSnapshotsRequest, SnapshotFile};

use crate::client::{Client, into_local_response};
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use swarm_docker_types::time::rfc3339;

const COLUMNS: &[Column] =
    &[("SAVED", "SavedSince"), ("INDEX", "Index"), ("SIZE", "Size"), ("FILE", "File")];

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists this manager's snapshots, newest first.
    pub async fn run(self, client: &Client) -> Result<()> {
        let response = client.node().list_snapshots(ListSnapshotsRequest {}).await;
        let files = into_local_response(response)?.snapshots;

        let now = SystemTime::now();
        let rows = files.iter().map(|file| row(file, now)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "File" }.print(&self.list)
    }
}

fn row(file: &SnapshotFile, now: SystemTime) -> Record {
    Record::new()
        .set("File", &file.path)
        .set("Index", file.index)
        .set("SavedSince", format_ago(file.saved_at.as_ref(), now))
        .set("SavedAt", rfc3339(file.saved_at.as_ref()))
        .set("Size", swarm_api::text::size::format_decimal(file.size_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_includes_path_and_size() {
        let file = SnapshotFile { path: "/x".into(), index: 7, size_bytes: 1500, saved_at: None };
        let row = row(&file, SystemTime::UNIX_EPOCH);
        assert_eq!((row["File"].as_str(), row["Size"].as_str()), (Some("/x"), Some("1.5kB")));
    }
}
