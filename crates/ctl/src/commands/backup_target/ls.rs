//! `swarmctl backup-target ls`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::BackupTarget;
use swarm_docker_types::display::format_ago;

use crate::client::Client;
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

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the targets.
    pub async fn run(self, client: &Client) -> Result<()> {
        let targets = get_cluster(client).await?.backup_targets;
        let now = SystemTime::now();
        let rows = targets.iter().map(|target| row(target, now)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(&self.list)
    }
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
